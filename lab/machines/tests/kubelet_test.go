package tests

import (
	"context"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/kubelet"
)

const (
	daemonSets = "/apis/apps/v1/namespaces/kube-system/daemonsets"
	jobs       = "/apis/batch/v1/namespaces/default/jobs"
)

// A control plane node and a worker, from their registration to a power cut.
func TestNodes(t *testing.T) {
	cluster := NewCluster(t, "https://127.202.2.11:6443")
	c1 := cluster.Start("c1", "127.202.2.11")
	first, _ := start(t, c1, "c1", c1.Address.String(), c1.Config, "boot 1")

	require.NoError(t, c1.Bootstrap(t.Context(), "", false))
	c1.AwaitHealthy()

	worker := cluster.Config(machine.TypeWorker, func(cfg *v1alpha1.Config) {
		cfg.MachineConfig.MachineNodeLabels = map[string]string{"example.org/rack": "7"}
		cfg.MachineConfig.MachineNodeTaints = map[string]string{"example.org/slow": "true:PreferNoSchedule"} // its kubelet may not write it again
	})
	second, stop := start(t, c1, "w1", "127.202.2.21", worker, "boot 1")
	client := c1.Client()

	t.Run("nodes register, and are not ready without a network", func(t *testing.T) {
		node := awaitNode(t, client, "c1", func(n *corev1.Node) bool { return ready(n) == corev1.ConditionFalse })
		require.Contains(t, node.Labels, "node-role.kubernetes.io/control-plane")
		require.True(t, isTainted(node))
		require.Equal(t, "Talos (v1.14.1)", node.Status.NodeInfo.OSImage)
		node = awaitNode(t, client, "w1", func(n *corev1.Node) bool { return n.Labels["example.org/rack"] == "7" })
		require.False(t, isTainted(node))
	})

	t.Run("a restricted label blocks a worker's update until an administrator sets it", func(t *testing.T) {
		const role = "node-role.kubernetes.io/storage"

		setRole := func(value any) {
			patch := map[string]any{"metadata": map[string]any{"labels": map[string]any{role: value}}}
			require.NoError(t, client.Do(t.Context(), "PATCH", "/api/v1/nodes/w1", patch, nil))
		}

		second.Update(cluster.Config(machine.TypeWorker, func(cfg *v1alpha1.Config) {
			cfg.MachineConfig.MachineNodeLabels = map[string]string{"example.org/rack": "8", role: ""}
			cfg.MachineConfig.MachineNodeTaints = worker.K8sNodeConfig().Taints()
		}))
		require.Eventually(t, func() bool {
			log, _ := os.ReadFile(second.LogDir + "/kubelet.log")

			return strings.Contains(string(log), "not allowed to modify labels")
		}, patience, interval)
		require.Equal(t, "7", second.Node().Labels["example.org/rack"])

		setRole("")
		node := awaitNode(t, client, "w1", func(n *corev1.Node) bool { return n.Labels["example.org/rack"] == "8" })
		require.Equal(t, `["example.org/rack","`+role+`"]`, node.Annotations["talos.dev/owned-labels"])
		require.Equal(t, `["example.org/slow"]`, node.Annotations["talos.dev/owned-taints"])

		second.Update(worker)
		setRole(nil)
	})

	t.Run("static pods are shown", func(t *testing.T) {
		var pod *corev1.Pod

		Await(t, func() (found bool) {
			pod = &corev1.Pod{}

			return client.Do(t.Context(), "GET", "/api/v1/namespaces/kube-system/pods/kube-apiserver-c1", nil, pod) == nil && kubelet.IsReady(pod)
		})
		require.Equal(t, "127.202.2.11", pod.Status.HostIP)
		require.Equal(t, "10.202.2.11", pod.Status.PodIP, "what can be behind a Service")
		require.Subset(t, pod.Annotations, c1.Status("kube-apiserver").Pod.Annotations)
	})

	create(t, client, "web", corev1.PodSpec{})
	create(t, client, "needy", corev1.PodSpec{
		Volumes: []corev1.Volume{{Name: "key", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "key"}}}},
	})

	require.NoError(t, client.Do(t.Context(), "POST", daemonSets, CNI(), nil))

	t.Run("with a network nodes are ready, and other pods start", func(t *testing.T) {
		for _, name := range []string{"c1", "w1"} {
			awaitNode(t, client, name, func(n *corev1.Node) bool { return ready(n) == corev1.ConditionTrue })
		}

		pod := awaitPod(t, client, "web", kubelet.IsReady)
		require.Equal(t, "w1", pod.Spec.NodeName)
		require.True(t, strings.HasPrefix(pod.Status.PodIP, "10.244."), pod.Status.PodIP)
	})

	t.Run("a pod waits for its Secret", func(t *testing.T) {
		awaitPod(t, client, "needy", func(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodPending })

		require.NoError(t, client.Do(t.Context(), "POST", "/api/v1/namespaces/default/secrets", &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "key"}}, nil))
		awaitPod(t, client, "needy", kubelet.IsReady)
	})

	t.Run("a Job completes", func(t *testing.T) {
		job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "once"}}
		job.Spec.Template.Spec = corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "once", Image: "once"}}}

		require.NoError(t, client.Do(t.Context(), "POST", jobs, job, nil))
		Await(t, func() bool {
			var found batchv1.Job

			return client.Do(t.Context(), "GET", jobs+"/once", nil, &found) == nil && found.Status.Succeeded == 1
		})
	})

	t.Run("a deleted pod is replaced", func(t *testing.T) {
		old := awaitPod(t, client, "web", kubelet.IsReady)
		require.NoError(t, client.Do(t.Context(), "DELETE", "/api/v1/namespaces/default/pods/"+old.Name, nil, nil))
		awaitPod(t, client, "web", func(p *corev1.Pod) bool { return kubelet.IsReady(p) && p.UID != old.UID })
	})

	t.Run("a node's device and its drivers can fail", func(t *testing.T) {
		driver := CNI()
		driver.Name, driver.Spec.Selector.MatchLabels["app"], driver.Spec.Template.Spec.Volumes = "driver", "driver", nil
		require.NoError(t, client.Do(t.Context(), "POST", daemonSets, driver, nil))

		isReady := func(number int32) func() bool {
			return func() bool {
				var found appsv1.DaemonSet

				return client.Do(t.Context(), "GET", daemonSets+"/driver", nil, &found) == nil && found.Status.NumberReady == number
			}
		}
		Await(t, isReady(2))

		fails.Store(true)
		Await(t, isReady(0))
		awaitNode(t, client, "w1", func(n *corev1.Node) bool { return n.Status.Allocatable.Name(kubelet.Device, "").IsZero() })
		fails.Store(false)
		Await(t, isReady(2))
	})

	t.Run("a node without power is missed, and returns", func(t *testing.T) {
		before := awaitPod(t, client, "web", kubelet.IsReady).Status.ContainerStatuses[0].ContainerID
		require.Regexp(t, "^containerd://[0-9a-f]{64}$", before)
		stop()
		awaitNode(t, client, "w1", func(n *corev1.Node) bool { return ready(n) == corev1.ConditionUnknown })
		start(t, c1, "w1", "127.202.2.21", worker, "boot 2")

		node := awaitNode(t, client, "w1", func(n *corev1.Node) bool { return ready(n) == corev1.ConditionTrue })
		require.Equal(t, "boot 2", node.Status.NodeInfo.BootID)
		awaitPod(t, client, "web", func(p *corev1.Pod) bool {
			return kubelet.IsReady(p) && p.Status.ContainerStatuses[0].ContainerID != before
		})
	})

	t.Run("labels and taints follow the machine config", func(t *testing.T) {
		update := func(labels map[string]string, schedulable bool) {
			first.Update(cluster.Config(machine.TypeControlPlane, func(cfg *v1alpha1.Config) {
				cfg.ClusterConfig.AllowSchedulingOnControlPlanes = &schedulable
				cfg.MachineConfig.MachineNodeLabels = labels
			}))
		}

		update(map[string]string{"zone": "a"}, true)
		awaitNode(t, client, "c1", func(n *corev1.Node) bool { return !isTainted(n) && n.Labels["zone"] == "a" })
		update(nil, false)
		awaitNode(t, client, "c1", func(n *corev1.Node) bool { return isTainted(n) && n.Labels["zone"] == "" })
	})
}

// fails: the nodes' devices and drivers do.
var fails atomic.Bool

func start(t *testing.T, plane *Node, hostname, address string, cfg config.Provider, boot string) (*kubelet.Kubelet, func()) {
	t.Helper()

	options := kubelet.Options{
		Hostname: hostname, Address: netip.MustParseAddr(address), Config: cfg, BootID: boot, TalosVersion: "v1.14.1", Arch: "amd64",
		LogDir: t.TempDir(), Access: plane.Access, LosesDevice: fails.Load, DriversFail: fails.Load,
	}
	if hostname == plane.Hostname {
		options.StaticPods = func() []controlplane.Status { return plane.Statuses()[1:] }
	}

	started := kubelet.New(options)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})

	go func() {
		defer close(ended)

		started.Run(ctx)
	}()

	stop := func() {
		cancel()
		<-ended
	}
	t.Cleanup(stop)

	return started, stop
}

func ready(node *corev1.Node) corev1.ConditionStatus {
	for _, condition := range node.Status.Conditions {
		if condition.Type == corev1.NodeReady {
			return condition.Status
		}
	}

	return ""
}

func isTainted(node *corev1.Node) bool {
	for _, taint := range node.Spec.Taints {
		if taint.Key == "node-role.kubernetes.io/control-plane" {
			return true
		}
	}

	return false
}

func create(t *testing.T, client *controlplane.Client, name string, spec corev1.PodSpec) {
	t.Helper()

	spec.Containers = []corev1.Container{{Name: name, Image: name}}
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: name}}
	d.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}
	d.Spec.Template = corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: d.Spec.Selector.MatchLabels}, Spec: spec}

	require.NoError(t, client.Do(t.Context(), "POST", "/apis/apps/v1/namespaces/default/deployments", d, nil))
}

func awaitNode(t *testing.T, client *controlplane.Client, name string, condition func(*corev1.Node) bool) (node *corev1.Node) {
	t.Helper()
	Await(t, func() bool {
		node = &corev1.Node{}

		return client.Do(t.Context(), "GET", "/api/v1/nodes/"+name, nil, node) == nil && condition(node)
	}, "node %s", name)

	return node
}

// awaitPod waits for the only pod of a Deployment.
func awaitPod(t *testing.T, client *controlplane.Client, app string, condition func(*corev1.Pod) bool) (pod *corev1.Pod) {
	t.Helper()
	Await(t, func() bool {
		var list corev1.PodList
		if err := client.List(t.Context(), "/api/v1/namespaces/default/pods", "app="+app, &list); err != nil || len(list.Items) != 1 {
			return false
		}

		pod = &list.Items[0]

		return condition(pod)
	}, "pod of %s", app)

	return pod
}
