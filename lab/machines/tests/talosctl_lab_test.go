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
	schematic = "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba"
	installer = "factory.talos.dev/metal-installer/" + schematic
	// The lab begins with the older versions.
	oldTalos, newTalos, newerTalos = "v1.13.5", "v1.14.1", "v1.14.2"
	oldKubernetes, newKubernetes   = "1.36.3", "1.37.3"

	patience = 120 * time.Second
	interval = 100 * time.Millisecond
)

// lab is a cluster of simulated machines, and the folder of an owner's files.
type lab struct {
	t        *testing.T
	dir      string
	machines *machine.Lab
	medium   string // the Talos version that new machines boot
}

func newLab(t *testing.T) *lab {
	t.Helper()

	l := &lab{t: t, dir: t.TempDir(), medium: oldTalos}

	l.machines = machine.NewLab(machine.LabOptions{
		Dir: t.TempDir(), Log: t.Logf,
		Factory:    &factory.Factory{Dir: t.TempDir()},
		Kubernetes: programs,
	})
	t.Cleanup(l.machines.Close)

	return l
}

// add adds a machine, and writes its config.
func (l *lab) add(name, address, role string) *machine.Machine {
	l.t.Helper()

	m, err := l.machines.Add(machine.Options{Name: name, Address: netip.MustParseAddr(address), Arch: "amd64", Talos: l.medium})
	require.NoError(l.t, err)
	l.ok("machineconfig", "patch", role+".yaml", "-o", name+".yaml",
		"--patch", `{"apiVersion":"v1alpha1","kind":"HostnameConfig","hostname":"`+name+`","auto":"off"}`)

	return m
}

func (l *lab) run(name string, args ...string) (string, error) {
	l.t.Helper()

	ctx, cancel := context.WithTimeout(l.t.Context(), patience)
	defer cancel()

	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = l.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + l.dir, "TALOSCONFIG=" + filepath.Join(l.dir, "talosconfig"), "KUBECONFIG=" + filepath.Join(l.dir, "kubeconfig")}
	output, err := cmd.CombinedOutput()

	return string(output), err
}

// ok runs talosctl, which has to succeed.
func (l *lab) ok(args ...string) string {
	l.t.Helper()

	output, err := l.run("talosctl", args...)
	require.NoError(l.t, err, "talosctl %s\n%s", strings.Join(args, " "), output)

	return output
}

// refused runs talosctl, which has to fail.
func (l *lab) refused(args ...string) string {
	l.t.Helper()

	output, err := l.run("talosctl", args...)
	require.Error(l.t, err, "talosctl %s\n%s", strings.Join(args, " "), output)

	return output
}

// await runs talosctl until it succeeds and its output contains a text.
func (l *lab) await(text string, args ...string) {
	l.t.Helper()

	output := ""

	require.Eventually(l.t, func() bool {
		var err error

		output, err = l.run("talosctl", args...)

		return err == nil && strings.Contains(output, text)
	}, patience, interval, "talosctl %s: %s", strings.Join(args, " "), text)
}

// kubectl runs kubectl, which has to succeed.
func (l *lab) kubectl(args ...string) string {
	l.t.Helper()

	output, err := l.run("kubectl", args...)
	require.NoError(l.t, err, "kubectl %s\n%s", strings.Join(args, " "), output)

	return output
}

// resource is one resource's spec, as talosctl prints it.
func (l *lab) resource(node string, names ...string) map[string]any {
	l.t.Helper()

	var document struct {
		Spec map[string]any `json:"spec"`
	}
	// Before it there may be a warning: the client is newer than the node.
	_, text, _ := strings.Cut(l.ok(append([]string{"-n", node, "get", "-o", "json"}, names...)...), "{")
	require.NoError(l.t, json.Unmarshal([]byte("{"+text), &document), text)

	return document.Spec
}
