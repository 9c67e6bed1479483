// Package tests holds the simulator's integration tests. They run real etcd, Kubernetes and
// talosctl executables on loopback addresses.
package tests

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/generate"
	"github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"phoebe.dev/lab/machines/controlplane"
)

const kubernetesVersion = "v1.37.3"

// Cluster is a set of control plane nodes.
type Cluster struct {
	t     *testing.T
	input *generate.Input
	dir   string
	nodes []*Node
}

// NewCluster generates the secrets of a cluster with the given endpoint.
func NewCluster(t *testing.T, endpoint string) *Cluster {
	t.Helper()

	input, err := generate.NewInput("test", endpoint, strings.TrimPrefix(kubernetesVersion, "v"),
		generate.WithVersionContract(config.TalosVersion1_13),
		generate.WithInstallImage("factory.talos.dev/installer/abc:v1.14.1"))
	require.NoError(t, err)

	return &Cluster{t: t, input: input, dir: t.TempDir()}
}

// Config generates a machine config for the cluster and applies the patches.
func (c *Cluster) Config(kind machine.Type, patches ...func(*v1alpha1.Config)) config.Provider {
	c.t.Helper()

	cfg, err := c.input.Config(kind)
	require.NoError(c.t, err)

	cfg, err = cfg.PatchV1Alpha1(func(cfg *v1alpha1.Config) error {
		for _, patch := range patches {
			patch(cfg)
		}

		return nil
	})
	require.NoError(c.t, err)

	return cfg
}

// Node is a control plane node that can be stopped and booted again.
type Node struct {
	*controlplane.ControlPlane

	Hostname string
	Address  netip.Addr
	Config   config.Provider
	Dir      string

	cluster *Cluster
	stop    func()
}

// Start creates a node and boots it. It stops when the test ends.
func (c *Cluster) Start(hostname, address string, patches ...func(*v1alpha1.Config)) *Node {
	c.t.Helper()

	n := &Node{
		Hostname: hostname,
		Address:  netip.MustParseAddr(address),
		Config:   c.Config(machine.TypeControlPlane, patches...),
		Dir:      filepath.Join(c.dir, hostname),
		cluster:  c,
	}
	n.Boot()
	c.nodes = append(c.nodes, n)
	c.t.Cleanup(func() { n.stop() })

	return n
}

// Boot starts the node's programs with its existing data.
func (n *Node) Boot() {
	t := n.cluster.t
	t.Helper()

	controlPlane, err := controlplane.New(controlplane.Options{
		Dir:              n.Dir,
		RunDir:           filepath.Join(n.Dir, "run"),
		LogDir:           n.Dir,
		Hostname:         n.Hostname,
		Address:          n.Address,
		Config:           n.Config,
		EnsureKubernetes: kubernetesFolder,
		ConfigVersion:    func(string) string { return "1" },
		Peers: func() []netip.Addr {
			var peers []netip.Addr

			for _, other := range n.cluster.nodes {
				if other != n {
					peers = append(peers, other.Address)
				}
			}

			return peers
		},
	})
	require.NoError(t, err)

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})

	go func() {
		defer close(done)

		controlPlane.Run(ctx)
	}()

	n.ControlPlane = controlPlane
	n.stop = func() {
		cancel()
		<-done
	}
}

// kubernetesFolder returns the folder of a version's executables under $LAB_TOOLS.
func kubernetesFolder(_ context.Context, version string) (string, error) {
	return filepath.Join(os.Getenv("LAB_TOOLS"), "kubernetes-"+version), nil
}

// BootstrapEtcd starts a new etcd cluster, without restoring a snapshot.
func (n *Node) BootstrapEtcd(ctx context.Context) error { return n.Bootstrap(ctx, "", false) }

// Stop stops the node's programs and waits for them to exit.
func (n *Node) Stop() { n.stop() }

// Status returns the status of the named program, or the zero value if there is none.
func (n *Node) Status(name string) controlplane.Status {
	for _, status := range append(n.StaticPodStatuses(), n.EtcdStatus()) {
		if status.Name == name {
			return status
		}
	}

	return controlplane.Status{}
}

// Await waits until the named program's status meets a condition.
func (n *Node) Await(name string, condition func(controlplane.Status) bool) {
	n.cluster.t.Helper()
	Await(n.cluster.t, func() bool {
		return condition(n.Status(name))
	}, "%s of %s", name, n.Hostname)
}

// AwaitHealthy waits until the given programs, or all, are healthy.
func (n *Node) AwaitHealthy(names ...string) {
	n.cluster.t.Helper()

	if len(names) == 0 {
		names = []string{"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"}
	}

	for _, name := range names {
		n.Await(name, func(status controlplane.Status) bool { return status.Healthy })
	}
}

// Await waits for a condition.
func Await(t *testing.T, condition func() bool, msgAndArgs ...any) {
	t.Helper()
	require.Eventually(t, condition, waitTimeout, 100*time.Millisecond, msgAndArgs...)
}

// NewClient returns a client for the node's API server that authenticates as user.
func (n *Node) NewClient(user controlplane.User) (*controlplane.Client, error) {
	return controlplane.NewClient(n.Config, user, func(ctx context.Context) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", n.Address.String()+":6443")
	})
}

// Client returns an administrator's client for the node's API server.
func (n *Node) Client() *controlplane.Client {
	client, err := n.NewClient(controlplane.Admin)
	require.NoError(n.cluster.t, err)

	return client
}

// cniDaemonSet returns a DaemonSet that the simulated kubelet recognizes as a network plugin.
func cniDaemonSet() *appsv1.DaemonSet {
	d := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: "cni"}}
	d.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "cni"}}
	d.Spec.Template.Labels = d.Spec.Selector.MatchLabels
	d.Spec.Template.Spec = corev1.PodSpec{
		HostNetwork: true, Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
		Containers: []corev1.Container{{Name: "cni", Image: "cni"}},
		Volumes: []corev1.Volume{{
			Name: "cni",
			VolumeSource: corev1.VolumeSource{
				HostPath: &corev1.HostPathVolumeSource{Path: "/etc/cni/net.d"},
			},
		}},
	}

	return d
}
