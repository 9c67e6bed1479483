package tests

import (
	"maps"
	"net/netip"
	"slices"
	"testing"

	"github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/meta"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"phoebe.dev/lab/machines/controlplane"
)

// The subtests run in order and share one cluster, because starting one is slow.
func TestControlPlaneLifecycle(t *testing.T) {
	t.Parallel()

	cluster := NewCluster(t, "https://127.202.1.11:6443")
	c1 := cluster.Start("c1", "127.202.1.11")
	c2 := cluster.Start("c2", "127.202.1.12")

	require.NoError(t, c1.BootstrapEtcd(t.Context()))
	c1.AwaitHealthy("etcd")
	require.ErrorIs(t, c1.BootstrapEtcd(t.Context()), controlplane.ErrAlreadyExists)

	c3 := cluster.Start("c3", "127.202.1.13")
	for _, n := range []*Node{c1, c2, c3} {
		n.AwaitHealthy()
	}

	before := memberIDs(t, c1)
	require.Len(t, before, 3)
	require.ErrorIs(t, c2.BootstrapEtcd(t.Context()), controlplane.ErrAlreadyExists)

	t.Run("two of three keep quorum, and the third keeps its member ID", func(t *testing.T) {
		c3.Stop()

		_, err := etcdClient(t, c1).Put(t.Context(), "written", "while c3 was off")
		require.NoError(t, err)
		c3.Boot()
		c3.AwaitHealthy("etcd")
		require.Equal(t, before, memberIDs(t, c3))
	})

	t.Run("a node with a new address updates its peer URL", func(t *testing.T) {
		c3.Stop()
		c3.Address = netip.MustParseAddr("127.202.1.14")
		c3.Boot()
		Await(t, func() bool {
			list, err := etcdClient(t, c1).MemberList(t.Context())
			require.NoError(t, err)

			return slices.ContainsFunc(list.Members, func(m *etcdserverpb.Member) bool {
				return m.ID == before["c3"] &&
					slices.Equal(m.PeerURLs, []string{"https://127.202.1.14:2380"})
			})
		})
		c3.AwaitHealthy()
	})

	t.Run("a config change restarts only the affected pod", func(t *testing.T) {
		server, scheduler := c1.Status("kube-apiserver").Pod, c1.Status("kube-scheduler").Pod

		require.NoError(
			t, c1.Update(cluster.Config(machine.TypeControlPlane, func(cfg *v1alpha1.Config) {
				cfg.ClusterConfig.SchedulerConfig.ExtraArgsConfig = meta.Args{
					"v": meta.NewArgValue("3", nil),
				}
			})),
		)
		c1.Await("kube-scheduler", func(s controlplane.Status) bool {
			return s.Healthy && !maps.Equal(s.Pod.Annotations, scheduler.Annotations)
		})
		require.Contains(t, c1.Status("kube-scheduler").Pod.Command, "--v=3")
		require.Equal(t, server, c1.Status("kube-apiserver").Pod)
	})

	t.Run("a paused node is unhealthy until it is resumed", func(t *testing.T) {
		c3.Pause(true)
		c3.Await("etcd", func(s controlplane.Status) bool {
			return s.State == controlplane.Running && !s.Healthy
		})
		c3.Pause(false)
		c3.AwaitHealthy("etcd")
	})

	t.Run("every member but the last can leave and rejoin", func(t *testing.T) {
		require.NoError(t, c3.LeaveEtcd(t.Context()))
		require.Len(t, memberIDs(t, c1), 2)
		require.NoError(t, c2.LeaveEtcd(t.Context()))
		require.ErrorIs(t, c1.LeaveEtcd(t.Context()), controlplane.ErrLastMember)
		c3.Stop()
		c3.Boot()
		c3.AwaitHealthy("etcd")
		require.NotEqual(t, before["c3"], memberIDs(t, c1)["c3"])
	})
}

func TestFailedProgramReportsItsExitStatus(t *testing.T) {
	t.Parallel()

	cluster := NewCluster(t, "https://127.202.1.20:6443")
	c1 := cluster.Start("c1", "127.202.1.20", func(cfg *v1alpha1.Config) {
		cfg.ClusterConfig.EtcdConfig.EtcdExtraArgs = meta.Args{
			"no-such-argument": meta.NewArgValue("1", nil),
		}
	})
	require.NoError(t, c1.BootstrapEtcd(t.Context()))
	c1.Await("etcd", func(s controlplane.Status) bool { return s.State == controlplane.Failed })
	require.Contains(t, c1.Status("etcd").Message, "exit status 2")

	// As in Talos, a second bootstrap before etcd has data succeeds, but leaves etcd stopped.
	require.NoError(t, c1.BootstrapEtcd(t.Context()))
	c1.Await("etcd", func(s controlplane.Status) bool { return s.State == controlplane.Finished })
}

func memberIDs(t *testing.T, n *Node) map[string]uint64 {
	t.Helper()

	list, err := etcdClient(t, n).MemberList(t.Context())
	require.NoError(t, err)

	members := map[string]uint64{}
	for _, m := range list.Members {
		members[m.Name] = m.ID
	}

	return members
}

func etcdClient(t *testing.T, n *Node) *clientv3.Client {
	t.Helper()

	client, err := n.Etcd()
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })

	return client
}
