package tests

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/siderolabs/talos/pkg/machinery/client"
	clientconfig "github.com/siderolabs/talos/pkg/machinery/client/config"
	"github.com/siderolabs/talos/pkg/machinery/config/generate/secrets"
	"github.com/siderolabs/talos/pkg/machinery/resources/config"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"github.com/siderolabs/talos/pkg/machinery/role"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/metadata"

	"phoebe.dev/lab/machines/machine"
)

const talos115 = "v1.15.0"

// etcdLab is a lab of control plane nodes that run only etcd, which keeps its tests short.
type etcdLab struct {
	*lab

	bundle *secrets.Bundle
	names  map[string]string // by address
}

func newEtcdLab(t *testing.T, endpoint, talos string, flags ...string) *etcdLab {
	t.Helper()

	l := &etcdLab{lab: newLab(t), names: map[string]string{}}
	l.bootMedia = talos
	l.talosctl("gen", "secrets")
	l.talosctl(append([]string{
		"gen", "config", "test", "https://" + endpoint + ":6443", "-o", ".",
		"--with-secrets", "secrets.yaml", "--install-image", installer + ":" + talos,
		"--kubernetes-version", "1.35.99", // the lab has no such executables
	}, flags...)...)
	l.talosctl("config", "endpoint", endpoint)
	l.talosctl("config", "node", endpoint)

	var err error

	l.bundle, err = secrets.LoadBundle(filepath.Join(l.dir, "secrets.yaml"))
	require.NoError(t, err)

	return l
}

// install adds a control plane node, and applies its first config.
func (l *etcdLab) install(name, address string, faults ...machine.Fault) *machine.Machine {
	l.t.Helper()

	m := l.addMachine(name, address, "controlplane")
	l.names[address] = name

	for _, fault := range faults {
		require.NoError(l.t, m.InjectFault(fault))
	}

	l.awaitSuccess("apply-config", "--insecure", "-n", address, "-f", name+".yaml")

	return m
}

// on returns talosctl's arguments for a call that goes straight to a node.
func on(address string, args ...string) []string {
	return append([]string{"-n", address, "-e", address}, args...)
}

func (l *etcdLab) awaitMembership(address, text string) {
	l.t.Helper()
	l.awaitOutput(text, on(address, "get", "etcdmembershipstatus", "-o", "yaml")...)
}

// awaitHealthyWith waits until etcd is healthy, with a spec that contains text.
func (l *etcdLab) awaitHealthyWith(address, text string) {
	l.t.Helper()
	l.awaitOutput(text, on(address, "get", "etcdservicespec", "-o", "yaml")...)
	l.awaitOutput("healthy: true", on(address, "get", "service", "etcd", "-o", "yaml")...)
}

// applyEtcd applies a node's config with Talos 1.15's etcd documents, which get these further fields.
func (l *etcdLab) applyEtcd(address, memberFields, caFields string, flags ...string) {
	l.t.Helper()

	text := l.talosctl("machineconfig", "patch", l.names[address]+".yaml",
		"--patch", "cluster: {etcd: {$patch: delete}}")
	text += fmt.Sprintf(`
---
apiVersion: v1alpha1
kind: EtcdMemberConfig
%s
---
apiVersion: v1alpha1
kind: EtcdCAConfig
issuingCA: {cert: %q, key: %q}
%s
`, memberFields, l.bundle.Certs.Etcd.Crt, l.bundle.Certs.Etcd.Key, caFields)
	require.NoError(l.t, os.WriteFile(filepath.Join(l.dir, "edited.yaml"), []byte(text), 0o600))
	l.talosctl(on(address, append([]string{"apply-config", "-f", "edited.yaml"}, flags...)...)...)
}

// The subtests run in order and share one cluster.
func TestTalos115ReportsEtcdMembership(t *testing.T) {
	t.Parallel()

	const c1, c2 = "127.201.15.1", "127.201.15.2"

	l := newEtcdLab(t, c1, talos115)
	l.install("c1", c1)

	t.Run("before the bootstrap, the node runs without a service etcd", func(t *testing.T) {
		l.awaitMembership(c1, "error getting etcd member list: context deadline exceeded")
		require.Equal(t, "joining", l.resourceSpec(c1, "etcdmembershipstatus")["phase"])
		l.awaitOutput("stage: running", "get", "machinestatus", "-o", "yaml")
		require.Contains(t, l.talosctl("get", "machinestatus", "-o", "yaml"), "etcd not running")
		require.NotContains(t, l.talosctl("service"), "etcd")
		require.NotContains(t, l.talosctl("get", "etcdservicespecs"), "EtcdServiceSpec")
		require.NotContains(t, l.talosctl("list", "/var/lib/etcd"), "member")
	})

	t.Run("a bootstrap makes it a member, and a second one is refused", func(t *testing.T) {
		l.talosctl("bootstrap")
		l.awaitHealthyWith(c1, "--initial-cluster-state=new")

		status := l.resourceSpec(c1, "etcdmembershipstatus")
		require.Equal(t, "member", status["phase"])
		require.Contains(t, l.talosctl("etcd", "members"), status["memberID"])
		require.Equal(t, status["memberID"], l.resourceSpec(c1, "etcdmember")["memberID"])
		require.Contains(t, l.talosctlFails("bootstrap"), "AlreadyExists")

		for _, kind := range strings.Fields(
			"etcdbootstraprequest etcdconfig etcdlaunchspec etcdmembershipspec etcdspec pkistatus",
		) {
			require.NotEmpty(t, l.resourceSpec(c1, kind), kind)
		}
	})

	t.Run("a learner that exits starts over, and is promoted once it runs", func(t *testing.T) {
		l.talosctl("machineconfig", "patch", "controlplane.yaml", "-o", "broken.yaml",
			"--patch", "cluster: {etcd: {extraArgs: {no-such-flag: '1'}}}")
		l.addMachine("c2", c2, "broken")
		l.names[c2] = "c2"
		l.awaitSuccess("apply-config", "--insecure", "-n", c2, "-f", "c2.yaml")

		l.awaitMembership(c2, "phase: learner")
		require.Contains(t, l.talosctlFails(on(c2, "bootstrap")...), "AlreadyExists")

		first := l.resourceSpec(c2, "etcdmembershipstatus")["memberID"]

		l.applyEtcd(c2, "", "")
		l.awaitMembership(c2, "phase: member")
		require.NotEqual(t, first, l.resourceSpec(c2, "etcdmembershipstatus")["memberID"])
		require.NotContains(t, l.talosctl(on(c2, "list", "/var/lib/etcd")...), "learner")
	})

	t.Run("a graceful reset leaves the cluster", func(t *testing.T) {
		l.talosctl(on(c2, "reset", "--wait=false")...)
		require.Eventually(t, func() bool {
			members, err := l.run("talosctl", "etcd", "members")

			return err == nil && !strings.Contains(members, c2)
		}, waitTimeout, pollInterval)
	})

	t.Run("a failed recovery shows only in the status, and can be repeated", func(t *testing.T) {
		l.awaitSuccess("etcd", "snapshot", "good.db")

		// talosctl refuses a damaged database itself, but does not check the hash at its end.
		snapshot, err := os.ReadFile(filepath.Join(l.dir, "good.db"))
		require.NoError(t, err)

		snapshot[len(snapshot)-1]++
		require.NoError(t, os.WriteFile(filepath.Join(l.dir, "bad.db"), snapshot, 0o600))
		l.talosctl("reset", "--graceful=false", "--reboot", "--wait=false",
			"--system-labels-to-wipe", "EPHEMERAL")
		l.awaitMembership(c1, "phase: joining")

		l.talosctl("bootstrap", "--recover-from", "bad.db")
		l.awaitMembership(c1, "failed to recover etcd from the snapshot")
		require.NotContains(t, l.talosctl("service"), "etcd")

		l.talosctl("bootstrap", "--recover-from", "good.db")
		l.awaitHealthyWith(c1, "--initial-cluster-state=existing")
		require.NotContains(t, l.resourceSpec(c1, "etcdmembershipstatus"), "error")
	})
}

func TestTalos115RestartsEtcdForItsConfig(t *testing.T) {
	t.Parallel()

	const c1 = "127.201.15.11"

	l := newEtcdLab(t, c1, talos115)
	m := l.install("c1", c1)
	l.awaitSuccess("bootstrap")
	l.awaitHealthyWith(c1, "")
	l.awaitOutput("stage: running", "get", "machinestatus", "-o", "yaml")

	boots := m.Snapshot().Boots
	// restarts waits until etcd has been down exactly once more, and is back.
	restarts := func(t *testing.T, change func()) {
		t.Helper()

		before := len(m.Snapshot().Outages)

		change()
		require.Eventually(t, func() bool {
			outages := m.Snapshot().Outages

			return len(outages) == before+1 && outages[before].Until != nil
		}, waitTimeout, pollInterval)
	}
	staysUp := func(t *testing.T, change func()) {
		t.Helper()

		before := len(m.Snapshot().Outages)

		change()
		require.Never(t, func() bool {
			return len(m.Snapshot().Outages) > before
		}, 2*time.Second, pollInterval)
	}

	other, err := secrets.NewEtcdCA(time.Now(), nil)
	require.NoError(t, err)

	t.Run("the same settings in another form restart nothing", func(t *testing.T) {
		staysUp(t, func() { l.applyEtcd(c1, "", "") })
	})

	for _, edit := range []struct{ name, member, ca, spec string }{
		{"image", "image: example.com/etcd:v3.7.9", "", "etcd:v3.7.9"},
		{"arguments", "extraArgs: {max-snapshots: '7'}", "", "--max-snapshots=7"},
		{"listen subnets", "listenSubnets: [10.0.0.0/8]", "", "--listen-peer-urls=https://" + c1},
		{"default subnets", "", "", "--listen-peer-urls=https://0.0.0.0"},
		{"accepted CAs", "", fmt.Sprintf("acceptedCAs: [%q]", other.CrtPEM), "caFingerprint"},
	} {
		t.Run("other "+edit.name, func(t *testing.T) {
			restarts(t, func() { l.applyEtcd(c1, edit.member, edit.ca) })
			l.awaitHealthyWith(c1, edit.spec)
		})
	}

	t.Run("an unknown flag makes it fail until the config is corrected", func(t *testing.T) {
		restarts(t, func() {
			l.applyEtcd(c1, "extraArgs: {no-such-flag: '1'}", "")
			l.awaitOutput("going to restart forever", "service", "etcd")
			require.Equal(t, "member", l.resourceSpec(c1, "etcdmembershipstatus")["phase"])
			require.Contains(t, l.talosctl("get", "staticpods"), "kube-apiserver")
			l.applyEtcd(c1, "", "")
		})
	})

	t.Run("try mode restarts it, and so does its expiry", func(t *testing.T) {
		restarts(t, func() {
			l.applyEtcd(c1, "extraArgs: {max-snapshots: '8'}", "", "--mode=try", "--timeout=10s")
		})
		restarts(t, func() {})
		require.NotContains(t, l.talosctl("get", "etcdservicespec", "-o", "yaml"), "max-snapshots")
	})

	t.Run("a flag that Talos sets itself is only logged", func(t *testing.T) {
		staysUp(t, func() { l.applyEtcd(c1, "extraArgs: {tls-min-version: TLS1.2}", "") })
		require.Contains(t, l.talosctl("logs", "controller-runtime"), "tls-min-version")
	})

	require.Equal(t, boots, m.Snapshot().Boots)
}

func TestTalos114KeepsEtcdUntilItsUpgrade(t *testing.T) {
	t.Parallel()

	const c1 = "127.201.15.21"

	l := newEtcdLab(t, c1, newTalos)
	m := l.install("c1", c1)
	l.awaitOutput("Preparing", "service", "etcd")
	l.talosctl("bootstrap")
	l.awaitOutput("kube-apiserver", "get", "staticpods")
	require.Contains(t, l.talosctlFails("get", "etcdmembershipstatuses"), "is not registered")

	l.talosctl("patch", "machineconfig",
		"--patch", "cluster: {etcd: {extraArgs: {max-snapshots: '7'}}}")
	require.Never(t, func() bool { return len(m.Snapshot().Outages) > 0 }, time.Second, pollInterval)

	reader, err := l.bundle.GenerateTalosAPIClientCertificate(role.MakeSet(role.Reader))
	require.NoError(t, err)
	require.NoError(t, clientconfig.NewConfig("test", []string{c1}, l.bundle.Certs.OS.Crt, reader).
		Save(filepath.Join(l.dir, "reader")))

	asReader := func(kind string) []string { return on(c1, "--talosconfig=reader", "get", kind) }
	require.Contains(t, l.talosctl(asReader("staticpods")...), "kube-apiserver")
	require.Contains(t, l.talosctlFails(asReader("machineconfig")...), "not authorized")

	l.talosctl("upgrade", "--image", installer+":"+talos115, "--drain=false", "--no-reboot")
	l.talosctl("reboot", "--wait=false")
	l.awaitHealthyWith(c1, "--max-snapshots=7")
	l.awaitMembership(c1, "phase: member")
	l.awaitOutput("kube-apiserver", "get", "staticpods")

	require.Contains(t, l.talosctl("version"), talos115)

	for _, read := range []struct{ talosconfig, mode, kind, outcome string }{
		{"reader", "", k8s.StaticPodType, "not authorized"},
		{"reader", "", k8s.ManifestType, "not authorized"},
		{"reader", "", runtime.MetaKeyType, "not authorized"},
		{"reader", "accept", k8s.StaticPodType, "--etcd-servers=REDACTED"},
		{"reader", "accept", config.MachineConfigType, "not authorized"},
		{"reader", "other", k8s.StaticPodType, "InvalidArgument"},
		{"talosconfig", "", k8s.StaticPodType, "--etcd-servers=https"},
		{"talosconfig", "accept", k8s.StaticPodType, "--etcd-servers=https"},
		{"talosconfig", "enforce", k8s.StaticPodType, "--etcd-servers=REDACTED"},
		{"talosconfig", "enforce", config.MachineConfigType, "cannot be redacted"},
	} {
		title := fmt.Sprintf("%s reads %s with redaction %q", read.talosconfig, read.kind, read.mode)

		t.Run(title, func(t *testing.T) {
			c, err := client.New(t.Context(), client.WithEndpoints(c1),
				client.WithConfigFromFile(filepath.Join(l.dir, read.talosconfig)))
			require.NoError(t, err)

			defer c.Close()

			namespace := ""
			_, err = c.ResolveResourceKind(t.Context(), &namespace, read.kind)
			require.NoError(t, err)

			ctx := metadata.AppendToOutgoingContext(t.Context(), "x-talos-dev-redact", read.mode)
			list, err := c.COSI.List(
				ctx, resource.NewMetadata(namespace, read.kind, "", resource.VersionUndefined),
			)

			answer := fmt.Sprint(err)
			for _, item := range list.Items {
				answer += fmt.Sprint(item.Spec())
			}

			require.Contains(t, answer, read.outcome)
		})
	}
}

func TestUnattendedInstallIsRetried(t *testing.T) {
	t.Parallel()

	status := []string{"get", "unattendedinstallstatus", "-o", "yaml"}

	t.Run("after a failed pull", func(t *testing.T) {
		t.Parallel()

		l := newEtcdLab(t, "127.201.15.31", talos115)
		m := l.install("c1", "127.201.15.31", "refuse-pull")
		l.awaitOutput("phase: installing", status...)
		require.NoError(t, m.InjectFault("clear"))
		l.awaitOutput("phase: installed", status...)
	})

	t.Run("after a failed installer, up to Talos 1.14.7", func(t *testing.T) {
		t.Parallel()

		l := newEtcdLab(t, "127.201.15.32", "v1.14.7")
		l.install("c1", "127.201.15.32", "installer-fails")
		l.awaitOutput("phase: installed", status...)
	})

	t.Run("after a failed installer, since Talos 1.14.8 only after a reboot", func(t *testing.T) {
		t.Parallel()

		const address = "127.201.15.33"

		l := newEtcdLab(t, address, "v1.14.8")
		m := l.install("c1", address, "installer-fails")
		l.awaitOutput("failed: exit code 1", status...)
		l.talosctl("apply-config", "-f", "c1.yaml")
		require.Never(t, func() bool { return m.Snapshot().Configured }, 5*time.Second, pollInterval)
		require.Contains(t, l.talosctl(status...), "phase: failed")

		l.talosctl("reboot", "--wait=false")
		l.awaitSuccess("apply-config", "--insecure", "-n", address, "-f", "c1.yaml")
		l.awaitOutput("phase: installed", status...)
	})
}
