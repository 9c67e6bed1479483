package controlplane

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/generate"
	"github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/stretchr/testify/require"
)

// newAPIServer returns a component that runs a shell script in place of the API server. The script
// finds the API server's files in the parent of its working directory.
func newAPIServer(t *testing.T, script string, edit func(*v1alpha1.APIServerConfig)) *component {
	t.Helper()

	input, err := generate.NewInput("lab", "https://127.6.0.1:6443", "1.35.0",
		generate.WithVersionContract(config.TalosVersion1_12))
	require.NoError(t, err)

	cfg, err := input.Config(machine.TypeControlPlane)
	require.NoError(t, err)
	edit(cfg.RawV1Alpha1().ClusterConfig.APIServerConfig)

	dir := t.TempDir()
	executable := filepath.Join(dir, "kube-apiserver")
	require.NoError(t, os.WriteFile(executable, []byte("#!/bin/sh\n"+script), 0o700))

	c := &ControlPlane{Options: Options{
		Address:          netip.MustParseAddr("127.6.0.1"),
		RunDir:           filepath.Join(dir, "run"),
		LogDir:           dir,
		ConfigVersion:    func(string) string { return "1" },
		EnsureKubernetes: func(context.Context, string) (string, error) { return dir, nil },
	}}
	etcd := &program{status: Status{Healthy: true}}
	server := c.newComponent("kube-apiserver", etcd, c.renderAPIServer, 1, "/")
	server.pod, err = server.render(cfg)
	require.NoError(t, err)

	return server
}

// runAPIServer runs the script of [newAPIServer] twice, and returns what it printed.
func runAPIServer(t *testing.T, script string, edit func(*v1alpha1.APIServerConfig)) string {
	t.Helper()

	server := newAPIServer(t, script, edit)

	// The second start shows what the first has left behind.
	server.runOnce(t.Context())
	server.runOnce(t.Context())

	output, err := os.ReadFile(filepath.Join(server.logDir, "kube-apiserver.log"))
	require.NoError(t, err)

	return string(output)
}

func TestEachStartHasAnEmptyWorkingDirectory(t *testing.T) {
	output := runAPIServer(t, `echo "[$(ls -A)]"; : > file`, func(*v1alpha1.APIServerConfig) {})
	require.Equal(t, "[]\n[]\n", output)
}

func TestAConfigSetsNoEnvironmentVariables(t *testing.T) {
	output := runAPIServer(t, "env", func(server *v1alpha1.APIServerConfig) {
		server.EnvConfig = v1alpha1.Env{"KUBECONFIG": "/tmp/kubeconfig"}
	})
	require.Contains(t, output, "PATH=")
	require.NotContains(t, output, "KUBECONFIG")
}

func TestAdmissionWebhooksGetNoSettings(t *testing.T) {
	output := runAPIServer(t, "cat ../admission.yaml", func(server *v1alpha1.APIServerConfig) {
		server.AdmissionControlConfig = append(server.AdmissionControlConfig,
			&v1alpha1.AdmissionPluginConfig{PluginName: "ImagePolicyWebhook"})
	})
	require.Contains(t, output, "PodSecurity")
	require.NotContains(t, output, "ImagePolicyWebhook")
}

func TestAPodThatChangesWhileItStartsIsRestarted(t *testing.T) {
	server := newAPIServer(t, "exec sleep 600", func(*v1alpha1.APIServerConfig) {})
	prepare := server.prepare
	server.prepare = func(ctx context.Context) (command, error) {
		defer server.update(&renderedPod{})

		return prepare(ctx)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()

	server.runOnce(ctx)
	require.NoError(t, ctx.Err(), "the outdated process kept running")
}
