package tests

import (
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const configNode, configWorker = "127.201.7.1", "127.201.7.2"

// TestFailingConfigs applies configs that Talos rejects, reverts or cannot carry out.
func TestFailingConfigs(t *testing.T) {
	l := newLab(t)
	l.medium = newTalos
	l.ok("gen", "config", "test", "https://"+configNode+":6443", "-o", ".", "--talos-version", "v1.13",
		"--install-image", installer+":"+newTalos, "--kubernetes-version", newKubernetes)
	l.ok("config", "endpoint", configNode)
	l.ok("config", "node", configNode)
	l.add("c1", configNode, "controlplane")
	l.add("w1", configWorker, "worker")
	l.await("", "apply-config", "--insecure", "-n", configNode, "-f", "c1.yaml")
	l.await("", "apply-config", "--insecure", "-n", configWorker, "-f", "w1.yaml")
	l.await("", "bootstrap")
	l.await("w1", "-n", configWorker, "get", "nodestatus")
	l.await("c1", "get", "nodestatus")

	for _, step := range []struct {
		name string
		run  func()
	}{
		{"one call reads many nodes", l.batchedReads},
		{"run-time validation", l.runtimeValidation},
		{"try mode", l.tryMode},
		{"firewall", l.firewall},
		{"settings without effect", l.ineffectiveSettings},
		{"failing components", l.failingComponents},
		{"halted boot", l.haltedBoot},
	} {
		t.Run(step.name, func(t *testing.T) { l.t = t; step.run() })
	}
}

// applying returns the arguments that apply c1's first config with patches. Flags are passed on.
func applying(flags string, patches ...string) []string {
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
	for kind := range strings.FieldsSeq("versions extensions machineconfig machinestatus hostname nodestatus") {
		output := l.ok("-n", configNode+","+configWorker, "get", kind, "-o", "json")
		require.Contains(l.t, output, `"node": "`+configNode)
		require.Contains(l.t, output, `"node": "`+configWorker)
	}

	require.NotContains(l.t, l.ok("get", "manifests", "10-kube-proxy", "-o", "yaml"), "no value")
}

func (l *lab) runtimeValidation() {
	volume := document("VolumeConfig", "name: LOG, provisioning: {maxSize: 2GB}")
	for _, flags := range []string{"--dry-run", "--mode=staged"} {
		require.Contains(l.t, l.refused(applying(flags, volume)...), "current: directory, requested: partition")
	}
}

func (l *lab) tryMode() {
	label := func(value string) string { return "machine: {nodeLabels: {tried: " + value + "}}" }
	active := []string{"get", "machineconfig", "v1alpha1", "-o", "yaml"}

	l.ok(applying("--mode=try --timeout=1h", label("first"))...)
	require.NotContains(l.t, l.ok("get", "machineconfig", "persistent", "-o", "yaml"), "tried:")

	l.ok(applying("--mode=try --timeout=2s", label("second"))...)
	l.ok(applying("--dry-run")...)
	l.await("tried: first", active...)

	l.ok(applying("--mode=try --timeout=10s", label("third"))...)
	expired := time.After(11 * time.Second)
	l.ok(applying("--mode=staged")...)
	<-expired
	require.Contains(l.t, l.ok(active...), "tried: third", "staging cancels the revert")
}

func (l *lab) firewall() {
	block := document("NetworkDefaultActionConfig", "ingress: block")
	rule := document("NetworkRuleConfig",
		"name: apid, portSelector: {ports: [50000], protocol: tcp}, ingress: [{subnet: 127.201.7.0/24}]")
	connects := func() bool {
		connection, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Second}, "tcp",
			configNode+":50000", &tls.Config{InsecureSkipVerify: true})
		if err == nil {
			_ = connection.Close()
		}

		return err == nil
	}

	l.ok(applying("", block, rule)...)
	l.ok(applying("--mode=try --timeout=5s", block)...)
	require.False(l.t, connects())
	require.Eventually(l.t, connects, patience, interval)
}

func (l *lab) ineffectiveSettings() {
	volume := func(name, match string) string {
		return document("UserVolumeConfig",
			"name: "+name+", provisioning: {minSize: 1GB, diskSelector: {match: "+match+"}}")
	}

	l.ok(applying("", volume("good", "system_disk"), volume("bad", "disk.model == 'no_such_disk'"),
		`machine: {sysctls: {vm.swappiness: "1", vm.swapiness: "1"}}`,
		`machine: {kernel: {modules: [{name: nvme-tcp}, {name: no_such}]}}`)...)
	require.Equal(l.t, "ready", l.resource(configNode, "volumestatus", "u-good")["phase"])
	require.Equal(l.t, "failed", l.resource(configNode, "volumestatus", "u-bad")["phase"])
	require.Equal(l.t, "1", l.resource(configNode, "sysctls", "proc.sys.vm.swappiness")["current"])
	require.Contains(l.t, l.ok("read", "/proc/modules"), "nvme_tcp")

	log := l.ok("logs", "controller-runtime")
	require.Contains(l.t, log, "/proc/sys/vm/swapiness: no such file or directory")
	require.Contains(l.t, log, `no_such\": module not found`)
}

func (l *lab) failingComponents() {
	const flag = "{extraArgs: {no-such-flag: a}}"

	l.ok(applying("", "cluster: {apiServer: "+flag+"}")...)
	l.await("CrashLoopBackOff", "get", "staticpodstatuses", "kube-system/kube-apiserver-c1", "-o", "json")
	l.await("unknown flag", "logs", "-k", "kube-system/kube-apiserver-c1:kube-apiserver")
	l.await("CONTAINER_EXITED", "containers", "-k")

	l.ok(applying("--mode=staged", "cluster: {etcd: "+flag+"}", "machine: {kubelet: "+flag+"}")...)
	l.ok("reboot", "--wait=false")

	for _, service := range []string{"etcd", "kubelet"} {
		l.await("going to restart forever", "service", service)
		l.await("-no-such-flag", "logs", service)
	}
}

func (l *lab) haltedBoot() {
	l.ok(applying("", "machine: {files: [{path: /etc/x, op: create, content: x}]}")...)
	l.ok("reboot", "--wait=false")
	l.await("create operation not allowed outside of /var", "dmesg")
	l.await("booting", "get", "machinestatus")

	l.ok(applying("")...)
	l.ok("reboot", "--wait=false")
	l.await("running", "get", "machinestatus")
}
