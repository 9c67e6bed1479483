package tests

import (
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const controlPlaneIP, workerIP = "127.201.7.1", "127.201.7.2"

// TestFailingConfigs applies configs that Talos rejects, reverts or cannot carry out.
func TestFailingConfigs(t *testing.T) {
	t.Parallel()

	l := newLab(t)
	l.bootMedia = newTalos
	l.talosctl("gen", "config", "test", "https://"+controlPlaneIP+":6443", "-o", ".",
		"--talos-version", "v1.13",
		"--install-image", installer+":"+newTalos, "--kubernetes-version", newKubernetes)
	l.talosctl("config", "endpoint", controlPlaneIP)
	l.talosctl("config", "node", controlPlaneIP)
	// These also write the machine configs c1.yaml and w1.yaml.
	l.addMachine("c1", controlPlaneIP, "controlplane")
	l.addMachine("w1", workerIP, "worker")
	l.awaitSuccess("apply-config", "--insecure", "-n", controlPlaneIP, "-f", "c1.yaml")
	l.awaitSuccess("apply-config", "--insecure", "-n", workerIP, "-f", "w1.yaml")
	l.awaitSuccess("bootstrap")
	l.awaitOutput("w1", "-n", workerIP, "get", "nodestatus")
	l.awaitOutput("c1", "get", "nodestatus")

	for _, step := range []struct {
		name string
		run  func()
	}{
		{"one call reads many nodes", l.batchedReads},
		{"a system volume cannot change from a directory to a partition", l.runtimeValidation},
		{"try mode reverts unless another config is saved", l.tryMode},
		{"try mode reverts a firewall lockout", l.firewall},
		{"unknown disks, sysctls and modules are accepted, and then fail", l.ineffectiveSettings},
		{"unknown flags make components crash-loop", l.failingComponents},
		{"creating a file outside /var halts the boot", l.haltedBoot},
	} {
		t.Run(step.name, func(t *testing.T) { l.t = t; step.run() })
	}
}

// applyArgs returns the talosctl arguments that apply c1's original config with flags and patches.
func applyArgs(flags string, patches ...string) []string {
	args := append([]string{"apply-config", "-f", "c1.yaml"}, strings.Fields(flags)...)
	for _, patch := range patches {
		args = append(args, "--config-patch", patch)
	}

	return args
}

func document(kind, fields string) string {
	return "{apiVersion: v1alpha1, kind: " + kind + ", " + fields + "}"
}

func (l *lab) batchedReads() {
	const kinds = "versions extensions machineconfig machinestatus hostname nodestatus"

	for kind := range strings.FieldsSeq(kinds) {
		output := l.talosctl("-n", controlPlaneIP+","+workerIP, "get", kind, "-o", "json")
		require.Contains(l.t, output, `"node": "`+controlPlaneIP)
		require.Contains(l.t, output, `"node": "`+workerIP)
	}

	require.NotContains(
		l.t, l.talosctl("get", "manifests", "10-kube-proxy", "-o", "yaml"), "no value",
		"the manifest template has no unset variable",
	)
}

func (l *lab) runtimeValidation() {
	volume := document("VolumeConfig", "name: LOG, provisioning: {maxSize: 2GB}")
	for _, flags := range []string{"--dry-run", "--mode=staged"} {
		require.Contains(
			l.t, l.talosctlFails(applyArgs(flags, volume)...),
			"current: directory, requested: partition",
		)
	}
}

func (l *lab) tryMode() {
	label := func(value string) string { return "machine: {nodeLabels: {tried: " + value + "}}" }
	active := []string{"get", "machineconfig", "v1alpha1", "-o", "yaml"}

	l.talosctl(applyArgs("--mode=staged")...) // until an apply, there is no persistent config
	l.talosctl(applyArgs("--mode=try --timeout=1h", label("first"))...)
	require.NotContains(
		l.t, l.talosctl("get", "machineconfig", "persistent", "-o", "yaml"), "tried:",
	)

	l.talosctl(applyArgs("--mode=try --timeout=2s", label("second"))...)
	l.talosctl(applyArgs("--dry-run")...)
	l.awaitOutput("tried: first", active...)

	l.talosctl(applyArgs("--mode=try --timeout=10s", label("third"))...)
	expired := time.After(11 * time.Second)
	l.talosctl(applyArgs("--mode=staged")...)
	<-expired
	require.Contains(l.t, l.talosctl(active...), "tried: third", "staging cancels the revert")
}

func (l *lab) firewall() {
	block := document("NetworkDefaultActionConfig", "ingress: block")
	rule := document("NetworkRuleConfig",
		"name: apid, portSelector: {ports: [50000], protocol: tcp}, "+
			"ingress: [{subnet: 127.201.7.0/24}]")
	connects := func() bool {
		connection, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Second}, "tcp",
			controlPlaneIP+":50000", &tls.Config{InsecureSkipVerify: true})
		if err == nil {
			_ = connection.Close()
		}

		return err == nil
	}

	l.talosctl(applyArgs("", block, rule)...)
	l.talosctl(applyArgs("--mode=try --timeout=5s", block)...)
	require.False(l.t, connects())
	require.Eventually(l.t, connects, waitTimeout, pollInterval)
}

// The simulator treats a module whose name contains "no_such" as missing.
func (l *lab) ineffectiveSettings() {
	volume := func(name, match string) string {
		return document("UserVolumeConfig",
			"name: "+name+", provisioning: {minSize: 1GB, diskSelector: {match: "+match+"}}")
	}

	l.talosctl(
		applyArgs("", volume("good", "'!system_disk'"), volume("bad", "disk.model == 'no_such_disk'"),
			volume("full", "system_disk"),
			`machine: {sysctls: {vm.swappiness: "1", vm.swapiness: "1"}}`,
			`machine: {kernel: {modules: [{name: nvme-tcp}, {name: no_such}]}}`)...,
	)
	require.Equal(l.t, "ready", l.resourceSpec(controlPlaneIP, "volumestatus", "u-good")["phase"])
	require.Equal(l.t, "failed", l.resourceSpec(controlPlaneIP, "volumestatus", "u-bad")["phase"])
	require.Contains(
		l.t, l.resourceSpec(controlPlaneIP, "volumestatus", "u-full")["errorMessage"], "enough space",
	)
	require.Equal(
		l.t, "1", l.resourceSpec(controlPlaneIP, "sysctls", "proc.sys.vm.swappiness")["current"],
	)
	require.Contains(l.t, l.talosctl("read", "/proc/modules"), "nvme_tcp")

	log := l.talosctl("logs", "controller-runtime")
	require.Contains(l.t, log, "/proc/sys/vm/swapiness: no such file or directory")
	require.Contains(l.t, log, `no_such\": module not found`)
}

func (l *lab) failingComponents() {
	const flag = "{extraArgs: {no-such-flag: a}}"

	l.talosctl(applyArgs("", "cluster: {apiServer: "+flag+"}")...)
	l.awaitOutput(
		"CrashLoopBackOff", "get", "staticpodstatuses", "kube-system/kube-apiserver-c1",
		"-o", "json",
	)
	l.awaitOutput("unknown flag", "logs", "-k", "kube-system/kube-apiserver-c1:kube-apiserver")
	l.awaitOutput("CONTAINER_EXITED", "containers", "-k")

	l.talosctl(
		applyArgs("--mode=staged", "cluster: {etcd: "+flag+"}", "machine: {kubelet: "+flag+"}")...,
	)
	l.talosctl("reboot", "--wait=false")

	for _, service := range []string{"etcd", "kubelet"} {
		l.awaitOutput("going to restart forever", "service", service)
		l.awaitOutput("-no-such-flag", "logs", service)
	}
}

func (l *lab) haltedBoot() {
	l.talosctl(applyArgs("", "machine: {files: [{path: /etc/x, op: create, content: x}]}")...)
	l.talosctl("reboot", "--wait=false")
	l.awaitOutput("create operation not allowed outside of /var", "dmesg")
	l.awaitOutput("booting", "get", "machinestatus")

	l.talosctl(applyArgs("")...)
	l.talosctl("reboot", "--wait=false")
	l.awaitOutput("running", "get", "machinestatus")
}
