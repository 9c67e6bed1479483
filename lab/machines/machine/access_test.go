package machine_test

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestUnknownResourceTypeIsRefused(t *testing.T) {
	t.Parallel()

	const address = "127.201.0.187"

	awaitStage(t, addMachine(t, newLab(t, t.TempDir()).machines, address), "maintenance")

	kind := resource.NewMetadata("runtime", "Unknowns.talos.dev", "", resource.VersionUndefined)
	_, err := dialInsecure(t, address).COSI.List(t.Context(), kind)
	require.Equal(t, codes.PermissionDenied, status.Code(err))
	require.ErrorContains(t, err, `resource type "Unknowns.talos.dev" is not supported`)
}

func TestCertificateIsValidForAClientWhoseClockLags(t *testing.T) {
	t.Parallel()

	const address = "127.201.0.188"

	addMachine(t, newLab(t, t.TempDir()).machines, address)

	var connection *tls.Conn

	require.Eventually(t, func() bool {
		settings := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}}
		connection, _ = tls.Dial("tcp", address+":50000", settings)

		return connection != nil
	}, waitTimeout, pollInterval)

	defer connection.Close()

	certificate := connection.ConnectionState().PeerCertificates[0]
	require.Less(t, certificate.NotBefore, time.Now().Add(-10*time.Second))
}
