package tests

import "testing"

// talosctl connects with the new CA as soon as the kubelets have restarted, and gives up if an API
// server rejects it. The shutdown delay keeps the old API server up, as a busy computer does.
func TestCARotationSurvivesASlowAPIServerShutdown(t *testing.T) {
	t.Parallel()

	const address = "127.201.8.1"

	l := newLab(t)
	l.bootMedia = newTalos
	l.talosctl("gen", "config", "test", "https://"+address+":6443", "-o", ".",
		"--talos-version", "v1.13",
		"--install-image", installer+":"+newTalos, "--kubernetes-version", newKubernetes,
		"--config-patch", "cluster: {apiServer: {extraArgs: {shutdown-delay-duration: 1m}}}")
	l.talosctl("config", "endpoint", address)
	l.talosctl("config", "node", address)
	l.addMachine("c1", address, "controlplane")
	l.awaitSuccess("apply-config", "--insecure", "-n", address, "-f", "c1.yaml")
	l.awaitSuccess("bootstrap")
	l.awaitOutput("nodeReady: true", "get", "nodestatus", "-o", "yaml")

	l.talosctl("rotate-ca", "--dry-run=false", "--talos=false", "--control-plane-nodes", address)
}
