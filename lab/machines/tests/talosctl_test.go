package tests

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/stretchr/testify/require"

	"phoebe.dev/lab/machines/machine"
)

// The addresses of three control plane nodes and a worker.
const (
	c1 = "127.201.2.1"
	c2 = "127.201.2.2"
	c3 = "127.201.2.3"
	w1 = "127.201.2.11"
)

// cni is a DaemonSet that the simulated kubelet recognizes as a network plugin.
const cni = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: cni, namespace: kube-system}
spec:
  selector: {matchLabels: {app: cni}}
  template:
    metadata: {labels: {app: cni}}
    spec:
      hostNetwork: true
      tolerations: [{operator: Exists}]
      containers: [{name: cni, image: "example/cni:v1"}]
      volumes: [{name: cni, hostPath: {path: /etc/cni/net.d}}]
`

// TestTalosctlWorkflows runs the talosctl commands that phoebe and its guides use against four
// machines. Each subtest builds on the previous one.
func TestTalosctlWorkflows(t *testing.T) {
	t.Parallel()

	l := newLab(t)

	l.talosctl("gen", "config", "test", "https://"+c1+":6443", "-o", ".",
		"--talos-version", "v1.13", "--install-image", installer+":"+oldTalos,
		"--install-disk", "/dev/sda", "--kubernetes-version", oldKubernetes,
		"--config-patch", `{"cluster":{"network":{"cni":{"name":"none"}},`+
			`"proxy":{"disabled":true},"coreDNS":{"disabled":true}}}`)
	l.talosctl("config", "endpoint", c1, c2, c3)
	l.talosctl("config", "node", c1)

	// addMachine also writes each machine's config to <name>.yaml.
	machines := map[string]*machine.Machine{
		c1: l.addMachine("c1", c1, "controlplane"),
		c2: l.addMachine("c2", c2, "controlplane"),
		c3: l.addMachine("c3", c3, "controlplane"),
		w1: l.addMachine("w1", w1, "worker"),
	}

	for _, flow := range []struct {
		name string
		run  func(map[string]*machine.Machine)
	}{
		{"installs Talos from maintenance mode", l.maintenance},
		{"bootstraps etcd and Kubernetes", l.bootstrap},
		{"reads services, logs, files and resources", l.readNodeState},
		{"inspects, snapshots and defragments etcd", l.etcd},
		{"applies live and staged config changes", l.configuration},
		{"upgrades Talos", l.upgrade},
		{"recovers from a network outage", l.networkOutage},
		{"resets nodes", l.reset},
		{"removes etcd members", l.memberRemoval},
		{"restores etcd from a snapshot", l.recovery},
	} {
		if !t.Run(flow.name, func(t *testing.T) { l.t = t; flow.run(machines) }) {
			t.FailNow()
		}
	}
}

// maintenance installs Talos on all machines, on one of them after an interrupted installation.
func (l *lab) maintenance(machines map[string]*machine.Machine) {
	l.awaitOutput(oldTalos, "-n", w1, "get", "version", "--insecure")
	require.Equal(l.t, "missing", l.resourceSpec(w1, "volumestatus", "META", "--insecure")["phase"])
	l.talosctlFails("-n", w1, "reboot", "--insecure")

	require.Contains(l.t, l.talosctl("-n", w1, "services", "--insecure"), "machined")
	require.Contains(l.t, l.talosctl("-n", w1, "dmesg", "--insecure"), "booting")
	require.NotContains(l.t, l.talosctl("-n", w1, "get", "systemdisk", "--insecure"), "sda")

	require.NoError(l.t, machines[w1].InjectFault("interrupt-install"))
	l.talosctl("-n", w1, "apply-config", "--insecure", "-f", "w1.yaml")
	l.awaitOutput("sda3", "-n", w1, "get", "discoveredvolumes", "--insecure")

	boot := l.resourceSpec(w1, "discoveredvolumes", "sda3", "--insecure")
	require.Equal(l.t, []any{"BOOT", "", "sda"}, []any{
		boot["partition_label"], boot["name"], boot["parent"],
	})
	require.Equal(l.t, "ready", l.resourceSpec(w1, "volumestatus", "META", "--insecure")["phase"])
	require.Contains(
		l.t, l.talosctlFails("-n", w1, "wipe", "disk", "sda", "--insecure"),
		`in use by volume "META"`,
	)
	l.talosctl("-n", w1, "wipe", "disk", "sda", "--insecure", "--skip-volume-check")
	require.NotContains(l.t, l.talosctl("-n", w1, "get", "discoveredvolumes", "--insecure"), "sda3")
	require.NoError(l.t, machines[w1].InjectFault("off"))
	require.NoError(l.t, machines[w1].InjectFault("on"))

	for name, address := range map[string]string{"c1": c1, "c2": c2, "c3": c3, "w1": w1} {
		l.awaitOutput("maintenance", "-n", address, "get", "machinestatus", "--insecure")
		l.talosctl("-n", address, "apply-config", "--insecure", "-f", name+".yaml")
	}

	for address := range machines {
		l.awaitOutput(oldTalos, "-n", address, "version")
	}

	l.talosctlFails("-n", c1, "get", "version", "--insecure")
}

func (l *lab) bootstrap(machines map[string]*machine.Machine) {
	// An upgrade works before the bootstrap: it needs neither etcd nor Kubernetes.
	boots := machines[c2].Snapshot().Boots
	l.awaitOutput(
		"completed", "-n", c2, "upgrade", "-i", installer+":"+oldTalos, "--drain=false",
		"--wait=false", "--reboot-mode=powercycle",
	)
	require.Eventually(l.t, func() bool {
		return machines[c2].Snapshot().Boots > boots
	}, waitTimeout, pollInterval)

	require.Contains(l.t, l.talosctlFails("-n", w1, "bootstrap"), "Unimplemented")
	require.Regexp(l.t, `STATE\s+Preparing`, l.talosctl("service", "etcd"))
	require.Regexp(l.t, `^\.\n$`, l.talosctl("ls", "/var/lib/etcd"), "an empty folder")
	l.talosctl("bootstrap")
	l.awaitOutput("member", "ls", "/var/lib/etcd")
	require.Contains(l.t, l.talosctlFails("bootstrap"), "AlreadyExists")

	l.talosctl("kubeconfig", "kubeconfig", "--force")
	require.Eventually(l.t, func() bool {
		output, err := l.run("kubectl", "get", "nodes", "-o", "name")

		return err == nil && strings.Count(output, "node/") == 4
	}, waitTimeout, pollInterval)
	require.NotContains(
		l.t, l.kubectl("get", "nodes", "--no-headers"), " Ready ",
		"no node is ready without a network",
	)

	require.NoError(l.t, os.WriteFile(filepath.Join(l.dir, "cni.yaml"), []byte(cni), 0o600))
	l.kubectl("apply", "-f", "cni.yaml")
	l.kubectl("wait", "--for=condition=Ready", "node", "--all", "--timeout=60s")
	require.Contains(
		l.t, l.talosctl("health", "--wait-timeout", "60s"), "all nodes to be healthy: OK",
	)
}

func (l *lab) readNodeState(map[string]*machine.Machine) {
	require.Regexp(l.t, `etcd\s+Running\s+OK`, l.talosctl("services"))
	require.Contains(l.t, l.talosctl("dmesg"), "booting")
	require.NotEmpty(l.t, l.talosctl("logs", "etcd", "--tail", "1"))
	require.Contains(l.t, l.talosctl("get", "extensions"), emptySchematicID)
	require.Equal(
		l.t, map[string]any{"ready": true, "unmetConditions": []any{}},
		l.resourceSpec(c1, "machinestatus", "machine")["status"],
	)
	require.NotEmpty(l.t, l.talosctl("read", "/proc/sys/kernel/random/boot_id"))
	require.Contains(l.t, l.talosctlFails("read", "/var/../../machine.json"), "no such file")

	for _, name := range []string{"c1", "c2", "c3", "w1"} {
		require.Contains(l.t, l.talosctl("get", "members"), name)
	}

	// Only control plane nodes forward calls. Workers can list the control plane's addresses.
	require.Contains(
		l.t,
		l.talosctlFails(
			"-e", c1, "-n", strings.Join([]string{c1, c2, w1, "127.201.2.9"}, ","), "version",
		),
		"NODE:        "+w1,
	)
	require.Contains(l.t, l.talosctlFails("-e", w1, "-n", c1, "version"), "PermissionDenied")
	require.Contains(l.t, l.talosctl("-e", w1, "-n", w1, "get", "endpoints", "-o", "json"), c2)

	metadata, ok := l.resourceSpec(c1, "staticpods", "kube-apiserver")["metadata"].(map[string]any)
	require.True(l.t, ok)

	for key, value := range metadata["annotations"].(map[string]any) {
		require.Contains(
			l.t, l.kubectl("-n", "kube-system", "get", "pod", "kube-apiserver-c1", "-o", "json"),
			`"`+key+`": "`+value.(string)+`"`,
		)
	}
}

func (l *lab) etcd(map[string]*machine.Machine) {
	for _, address := range []string{c1, c2, c3} {
		require.Contains(l.t, l.talosctl("etcd", "members"), "https://"+address+":2380")
	}

	etcdVersion := strings.TrimPrefix(constants.DefaultEtcdVersion, "v")
	require.Contains(l.t, l.talosctl("-e", c1, "-n", c2, "etcd", "status"), etcdVersion)
	require.Contains(l.t, l.talosctl("etcd", "snapshot", "etcd.db"), "snapshot info")
	l.talosctl("etcd", "defrag")
	l.talosctl("etcd", "alarm", "list")
	l.talosctl("etcd", "alarm", "disarm")
	l.talosctl("cp", "/var/lib/etcd/member/snap/db", "copied")
	require.FileExists(l.t, filepath.Join(l.dir, "copied", "db"))
}

func (l *lab) configuration(machines map[string]*machine.Machine) {
	require.Contains(l.t, l.talosctl("apply-config", "-f", "c1.yaml", "--dry-run"), "No changes.")
	l.talosctl(
		"patch", "machineconfig", "--mode=no-reboot",
		"--patch", `{"machine":{"sysctls":{"vm.swappiness":"1"}}}`,
	)
	require.Contains(
		l.t, l.talosctl("get", "machineconfig", "v1alpha1", "-o", "jsonpath={.spec}"),
		"vm.swappiness",
	)
	require.Equal(l.t, "1\n", l.talosctl("read", "/proc/sys/vm/swappiness"))
	require.Contains(
		l.t,
		l.talosctlFails(
			"patch", "machineconfig", "--mode=no-reboot",
			"--patch", `{"machine":{"env":{"A":"b"}}}`,
		),
		"immediate mode",
	)

	before := machines[c2].Snapshot().BootID

	l.talosctl(
		"-n", c2, "patch", "machineconfig", "--mode=staged",
		"--patch", `{"machine":{"env":{"A":"b"}}}`,
	)
	require.NotContains(
		l.t, l.talosctl("-n", c2, "get", "machineconfig", "v1alpha1", "-o", "jsonpath={.spec}"),
		"A: b",
	)
	require.Contains(l.t, l.talosctl("-n", c2, "reboot", "--timeout", "60s"), "post check passed")
	require.NotEqual(l.t, before, machines[c2].Snapshot().BootID)
	require.Contains(
		l.t, l.talosctl("-n", c2, "get", "machineconfig", "v1alpha1", "-o", "jsonpath={.spec}"),
		"A: b",
	)
}

// upgrade first uses the legacy API on a node that then boots its previous Talos again. It then
// upgrades all nodes with the lifecycle API.
func (l *lab) upgrade(machines map[string]*machine.Machine) {
	require.NoError(l.t, machines[c3].InjectFault("fallback"))
	l.talosctl("-n", c3, "upgrade", "--legacy", "-i", installer+":"+newTalos, "--timeout", "90s")
	require.Equal(l.t, oldTalos, machines[c3].Snapshot().TalosVersion)

	for _, address := range []string{c1, c2, c3, w1} {
		l.talosctl("-n", address, "upgrade", "-i", installer+":"+newTalos, "--timeout", "90s")
		require.Equal(l.t, newTalos, machines[address].Snapshot().TalosVersion)
	}

	l.talosctl("-n", w1, "image", "pull", "--namespace", "system", installer+":"+newerTalos)
	require.Contains(
		l.t, l.talosctl("-n", w1, "upgrade", "-i", installer+":"+newerTalos, "--timeout", "90s"),
		"node uncordoned",
	)
	require.Equal(l.t, newerTalos, machines[w1].Snapshot().TalosVersion)
}

func (l *lab) networkOutage(machines map[string]*machine.Machine) {
	l.kubectl("wait", "--for=condition=Ready", "node", "--all", "--timeout=60s")
	require.NoError(l.t, machines[c3].InjectFault("drop"))
	l.kubectl("wait", "--for=condition=Ready=unknown", "node/c3", "--timeout=60s")
	l.talosctlFails("-n", c3, "version")
	l.talosctlFails("-n", c3, "etcd", "status")
	require.NoError(l.t, machines[c3].InjectFault("clear"))
	l.kubectl("wait", "--for=condition=Ready", "node/c3", "--timeout=60s")

	outages := machines[c3].Snapshot().Outages
	require.Len(l.t, outages, 3, "two upgrades and the network fault")
}

// reset resets a control plane node gracefully, and wipes a worker one partition at a time.
func (l *lab) reset(machines map[string]*machine.Machine) {
	l.talosctl("-n", c3, "reset", "--reboot", "--timeout", "60s")
	require.Contains(l.t, l.talosctl("-n", c3, "get", "version", "--insecure"), oldTalos)
	require.NotContains(l.t, l.talosctl("etcd", "members"), c3)
	require.NotContains(l.t, l.talosctl("get", "members"), "c3")

	// Wiping only STATE keeps the Talos installation and the EPHEMERAL partition.
	l.talosctl(
		"-n", w1, "reset", "--graceful=false", "--reboot", "--timeout", "60s",
		"--system-labels-to-wipe", "STATE",
	)
	require.Contains(l.t, l.talosctl("-n", w1, "version", "--insecure"), newerTalos)
	require.Equal(l.t, "/dev/sda", l.resourceSpec(w1, "systemdisk", "--insecure")["devPath"])
	require.Equal(
		l.t, "EPHEMERAL",
		l.resourceSpec(w1, "discoveredvolumes", "sda6", "--insecure")["partition_label"],
	)
	l.talosctl("-n", w1, "wipe", "disk", "sda6", "--insecure", "--drop-partition")
	require.NotContains(l.t, l.talosctl("-n", w1, "get", "discoveredvolumes", "--insecure"), "sda6")
}

// memberRemoval removes etcd members by ID until only c1 is left.
func (l *lab) memberRemoval(machines map[string]*machine.Machine) {
	for line := range strings.SplitSeq(l.talosctl("etcd", "members"), "\n") {
		if strings.Contains(line, c2) {
			memberID := strings.Fields(line)[1]
			l.talosctl("etcd", "remove-member", memberID)
		}
	}

	require.NotContains(l.t, l.talosctl("etcd", "members"), c2)
	require.NoError(l.t, machines[c2].InjectFault("off"))

	// A node with an older Talos cannot join etcd, and leaves an unnamed learner behind.
	l.talosctl("-n", c3, "apply-config", "--insecure", "-f", "c3.yaml")
	l.awaitOutput(c3, "etcd", "members")
	l.awaitOutput("incompatible", "-n", c3, "service", "etcd")
	require.NoError(l.t, machines[c3].InjectFault("off"))

	member := regexp.MustCompile(`(\w{16})\s+https://` + c3 + `:2380\s+true`).FindStringSubmatch(
		l.talosctl("etcd", "members"),
	)
	require.Len(l.t, member, 2)
	l.talosctl("etcd", "remove-member", member[1])

	// The last member cannot leave etcd, so the reset fails and Talos reboots.
	boots := machines[c1].Snapshot().Boots

	l.talosctlFails("reset", "--reboot", "--timeout", "30s")
	require.Eventually(l.t, func() bool {
		_, err := l.run("kubectl", "get", "--raw=/readyz")

		return err == nil && machines[c1].Snapshot().Boots > boots
	}, waitTimeout, pollInterval)
}

// recovery wipes the last control plane node's data, and restores it from a snapshot.
func (l *lab) recovery(map[string]*machine.Machine) {
	l.kubectl("create", "configmap", "kept")
	l.talosctl("etcd", "snapshot", "backup.db")
	l.kubectl("create", "configmap", "later")
	require.Contains(
		l.t, l.talosctlFails("bootstrap", "--recover-from", "backup.db"), "AlreadyExists",
	)
	l.talosctl(
		"reset", "--graceful=false", "--reboot", "--timeout", "60s",
		"--system-labels-to-wipe", "EPHEMERAL",
	)
	l.awaitOutput("Preparing", "service", "etcd")
	l.talosctl("bootstrap", "--recover-from", "backup.db")
	require.Eventually(l.t, func() bool {
		output, err := l.run("kubectl", "get", "configmap", "-o", "name")

		return err == nil && strings.Contains(output, "configmap/kept") &&
			!strings.Contains(output, "configmap/later")
	}, waitTimeout, pollInterval)

	// After only STATE is wiped, etcd reuses its data, even under a new hostname.
	l.talosctl(
		"reset", "--graceful=false", "--reboot", "--timeout", "60s",
		"--system-labels-to-wipe", "STATE",
	)
	l.talosctl(
		"machineconfig", "patch", "c1.yaml", "-o", "other.yaml",
		"--patch", `{"apiVersion":"v1alpha1","kind":"HostnameConfig","hostname":"other"}`,
	)
	l.talosctl("-n", c1, "apply-config", "--insecure", "-f", "other.yaml")
	l.awaitOutput("Health check successful", "service", "etcd")
	l.awaitOutput("other", "etcd", "members")
	require.Contains(l.t, l.talosctlFails("bootstrap"), "AlreadyExists")
}
