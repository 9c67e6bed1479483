package tests

import (
	"context"
	"encoding/json"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"phoebe.dev/lab/machines/factory"
	"phoebe.dev/lab/machines/machine"
)

const (
	emptySchematicID = "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba"
	installer        = "factory.talos.dev/metal-installer/" + emptySchematicID
	// Clusters start at the old versions and are upgraded from there.
	oldTalos, newTalos, newerTalos = "v1.13.5", "v1.14.1", "v1.14.2"
	oldKubernetes, newKubernetes   = "1.36.3", "1.37.3"

	waitTimeout  = 120 * time.Second
	pollInterval = 100 * time.Millisecond
)

// lab is a cluster of simulated machines, and a working directory for talosctl and kubectl.
type lab struct {
	t         *testing.T
	dir       string
	machines  *machine.Lab
	bootMedia string // the Talos version that new machines boot
}

func newLab(t *testing.T) *lab {
	t.Helper()

	l := &lab{t: t, dir: t.TempDir(), bootMedia: oldTalos}

	l.machines = machine.NewLab(machine.LabOptions{
		Dir: t.TempDir(), Log: t.Logf,
		Factory:          &factory.Factory{Dir: t.TempDir()},
		EnsureKubernetes: kubernetesFolder,
	})
	t.Cleanup(l.machines.Close)

	return l
}

// addMachine adds a machine, and writes <name>.yaml: the <role>.yaml that `talosctl gen config`
// has generated, with the hostname set.
func (l *lab) addMachine(name, address, role string) *machine.Machine {
	l.t.Helper()

	m, err := l.machines.Add(machine.Options{
		Name: name, Address: netip.MustParseAddr(address), Arch: "amd64", Talos: l.bootMedia,
	})
	require.NoError(l.t, err)
	l.talosctl("machineconfig", "patch", role+".yaml", "-o", name+".yaml",
		"--patch",
		`{"apiVersion":"v1alpha1","kind":"HostnameConfig","hostname":"`+name+`","auto":"off"}`)

	return m
}

func (l *lab) run(name string, args ...string) (string, error) {
	l.t.Helper()

	ctx, cancel := context.WithTimeout(l.t.Context(), waitTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = l.dir
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + l.dir,
		"TALOSCONFIG=" + filepath.Join(l.dir, "talosconfig"),
		"KUBECONFIG=" + filepath.Join(l.dir, "kubeconfig"),
	}
	output, err := cmd.CombinedOutput()

	return string(output), err
}

// talosctl runs talosctl, requires it to succeed, and returns its output.
func (l *lab) talosctl(args ...string) string {
	l.t.Helper()

	output, err := l.run("talosctl", args...)
	require.NoError(l.t, err, "talosctl %s\n%s", strings.Join(args, " "), output)

	return output
}

// talosctlFails runs talosctl, requires it to fail, and returns its output.
func (l *lab) talosctlFails(args ...string) string {
	l.t.Helper()

	output, err := l.run("talosctl", args...)
	require.Error(l.t, err, "talosctl %s\n%s", strings.Join(args, " "), output)

	return output
}

// awaitSuccess retries talosctl until it succeeds.
func (l *lab) awaitSuccess(args ...string) {
	l.t.Helper()
	l.awaitOutput("", args...)
}

// awaitOutput retries talosctl until it succeeds and its output contains text.
func (l *lab) awaitOutput(text string, args ...string) {
	l.t.Helper()

	output := ""

	require.Eventually(l.t, func() bool {
		var err error

		output, err = l.run("talosctl", args...)

		return err == nil && strings.Contains(output, text)
	}, waitTimeout, pollInterval, "talosctl %s: %s", strings.Join(args, " "), text)
}

// kubectl runs kubectl, requires it to succeed, and returns its output.
func (l *lab) kubectl(args ...string) string {
	l.t.Helper()

	output, err := l.run("kubectl", args...)
	require.NoError(l.t, err, "kubectl %s\n%s", strings.Join(args, " "), output)

	return output
}

// resourceSpec returns the spec of the resource that `talosctl get` prints for args.
func (l *lab) resourceSpec(node string, args ...string) map[string]any {
	l.t.Helper()

	var document struct {
		Spec map[string]any `json:"spec"`
	}
	// Skip the warning that talosctl prints when it is newer than the node.
	_, text, _ := strings.Cut(
		l.talosctl(append([]string{"-n", node, "get", "-o", "json"}, args...)...), "{",
	)
	require.NoError(l.t, json.Unmarshal([]byte("{"+text), &document), text)

	return document.Spec
}
