package owner

import (
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// greeting returns what a client reads from a listener that greets everyone that it accepts.
func greeting(t *testing.T, l net.Listener) string {
	t.Helper()

	defer l.Close()

	go func() {
		if connection, err := l.Accept(); err == nil {
			_, _ = connection.Write([]byte("hello"))
			_ = connection.Close()
		}
	}()

	client, err := net.Dial(l.Addr().Network(), l.Addr().String())
	require.NoError(t, err)

	defer client.Close()

	text, err := io.ReadAll(client)
	require.NoError(t, err)

	return string(text)
}

func TestOnlyTheOwnerIsAccepted(t *testing.T) {
	for network, address := range map[string]string{
		"tcp": "127.6.0.1:0", "unix": filepath.Join(t.TempDir(), "socket"),
	} {
		mine, err := Listen(network, address)
		require.NoError(t, err)
		require.Equal(t, "hello", greeting(t, mine), network)

		// Only root could connect as another user, so the listener gets another owner instead.
		inner, err := net.Listen(network, address)
		require.NoError(t, err)
		require.Empty(t, greeting(t, listener{inner, uint32(os.Geteuid()) + 1}), network)
	}
}

func TestAClosedClientIsNotTakenForRoot(t *testing.T) {
	inner, err := net.Listen("tcp", "127.6.0.1:0")
	require.NoError(t, err)

	defer inner.Close()

	client, err := net.Dial("tcp", inner.Addr().String())
	require.NoError(t, err)
	require.NoError(t, client.Close())

	connection, err := inner.Accept()
	require.NoError(t, err)

	defer connection.Close()

	_, err = clientUID(connection)
	require.ErrorIs(t, err, errClosed)
}

func TestTheSimulatorHasNoOtherListeners(t *testing.T) {
	simulator := os.DirFS("..")
	check := func(path string, _ fs.DirEntry, err error) error {
		isSource := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
		if err != nil || !isSource || path == "owner/owner.go" {
			return err
		}

		source, err := fs.ReadFile(simulator, path)
		if text := string(source); strings.Contains(text, "net.Listen(") ||
			strings.Contains(text, "ListenAndServe") {
			t.Errorf("%s must listen with owner.Listen", path)
		}

		return err
	}

	require.NoError(t, fs.WalkDir(simulator, ".", check))
}
