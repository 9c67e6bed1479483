package tests

import (
	"context"
	"errors"
	"io"
	"net/http"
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
	daemonSetsPath = "/apis/apps/v1/namespaces/kube-system/daemonsets"
	requestsPath   = "/apis/certificates.k8s.io/v1/certificatesigningrequests/"
	jobsPath       = "/apis/batch/v1/namespaces/default/jobs"
)

// kubeletSuite is a cluster with one control plane node, c1, and one worker, w1.
type kubeletSuite struct {
	cluster              *Cluster
	c1                   *Node
	client               *controlplane.Client
	c1Kubelet, w1Kubelet *kubelet.Kubelet
	w1Config             config.Provider
	stopW1               func()
}

// The subtests run in order and share one cluster, because starting one is slow.
func TestKubeletLifecycle(t *testing.T) {
	cluster := NewCluster(t, "https://127.202.2.11:6443")
	c1 := cluster.Start("c1", "127.202.2.11")
	c1Kubelet, _ := startKubelet(t, c1, "c1", c1.Address.String(), c1.Config, "boot 1")

	require.NoError(t, c1.BootstrapEtcd(t.Context()))
	c1.AwaitHealthy()

	w1Config := cluster.Config(machine.TypeWorker, func(cfg *v1alpha1.Config) {
		cfg.MachineConfig.MachineNodeLabels = map[string]string{"example.org/rack": "7"}
		// A worker may set taints only when it registers.
		cfg.MachineConfig.MachineNodeTaints = map[string]string{
			"example.org/slow": "true:PreferNoSchedule",
		}
	})
	w1Kubelet, stop := startKubelet(t, c1, "w1", "127.202.2.21", w1Config, "boot 1")
	client := c1.Client()
	s := &kubeletSuite{cluster, c1, client, c1Kubelet, w1Kubelet, w1Config, stop}

	t.Run("nodes register, and are not ready without a CNI", s.testRegistration)
	t.Run("a restricted label blocks a worker's update", s.testRestrictedLabel)
	t.Run("static pods have mirror pods", s.testMirrorPods)
	createDeployment(t, client, "web", corev1.PodSpec{})
	createDeployment(t, client, "needs-secret", corev1.PodSpec{
		Volumes: []corev1.Volume{{
			Name: "key",
			VolumeSource: corev1.VolumeSource{
				Secret: &corev1.SecretVolumeSource{SecretName: "key"},
			},
		}},
	})

	require.NoError(t, client.Do(t.Context(), "POST", daemonSetsPath, cniDaemonSet(), nil))

	t.Run("a CNI makes nodes ready and lets pods start", s.testPodNetwork)
	t.Run("a pod waits for its Secret", s.testMissingSecret)
	t.Run("a Job completes", s.testJob)
	t.Run("a deleted pod is replaced", s.testPodReplacement)
	t.Run("injected faults zero an extended resource and make DaemonSet pods unready", s.testFaults)
	t.Run("a powered-off node becomes Unknown, and recovers", s.testPowerCut)
	t.Run("labels and taints follow the machine config", s.testMetadata)
	t.Run("logs fail until a serving certificate is approved", s.testServingCertificate)
}

func (s *kubeletSuite) testRegistration(t *testing.T) {
	node := awaitNode(t, s.client, "c1", func(n *corev1.Node) bool {
		return readyStatus(n) == corev1.ConditionFalse
	})
	require.Contains(t, node.Labels, "node-role.kubernetes.io/control-plane")
	require.True(t, hasControlPlaneTaint(node))
	require.Equal(t, "Talos (v1.14.1)", node.Status.NodeInfo.OSImage)
	node = awaitNode(t, s.client, "w1", func(n *corev1.Node) bool {
		return n.Labels["example.org/rack"] == "7"
	})
	require.False(t, hasControlPlaneTaint(node))
}

func (s *kubeletSuite) testRestrictedLabel(t *testing.T) {
	const role = "node-role.kubernetes.io/storage"

	setRoleAsAdmin := func(value any) {
		patch := map[string]any{"metadata": map[string]any{"labels": map[string]any{role: value}}}
		require.NoError(t, s.client.Do(t.Context(), "PATCH", "/api/v1/nodes/w1", patch, nil))
	}

	s.w1Kubelet.Update(s.cluster.Config(machine.TypeWorker, func(cfg *v1alpha1.Config) {
		cfg.MachineConfig.MachineNodeLabels = map[string]string{"example.org/rack": "8", role: ""}
		cfg.MachineConfig.MachineNodeTaints = s.w1Config.K8sNodeConfig().Taints()
	}))
	require.Eventually(t, func() bool {
		log, _ := os.ReadFile(s.w1Kubelet.LogDir + "/kubelet.log")

		return strings.Contains(string(log), "not allowed to modify labels")
	}, waitTimeout, pollInterval)

	unchanged := awaitNode(t, s.client, "w1", func(*corev1.Node) bool { return true })
	require.Equal(t, "7", unchanged.Labels["example.org/rack"])

	setRoleAsAdmin("")
	node := awaitNode(t, s.client, "w1", func(n *corev1.Node) bool {
		return n.Labels["example.org/rack"] == "8"
	})
	require.Equal(t, `["example.org/rack","`+role+`"]`, node.Annotations["talos.dev/owned-labels"])
	require.Equal(t, `["example.org/slow"]`, node.Annotations["talos.dev/owned-taints"])

	s.w1Kubelet.Update(s.w1Config)
	setRoleAsAdmin(nil)
}

func (s *kubeletSuite) testMirrorPods(t *testing.T) {
	var pod *corev1.Pod

	Await(t, func() (found bool) {
		pod = &corev1.Pod{}

		return s.client.Do(
			t.Context(), "GET", "/api/v1/namespaces/kube-system/pods/kube-apiserver-c1", nil, pod,
		) == nil && kubelet.IsReady(pod)
	})
	require.Equal(t, "127.202.2.11", pod.Status.HostIP)
	require.Equal(t, "10.202.2.11", pod.Status.PodIP, "Service endpoints cannot be loopback")
	require.Subset(t, pod.Annotations, s.c1.Status("kube-apiserver").Pod.Annotations)
}

func (s *kubeletSuite) testPodNetwork(t *testing.T) {
	for _, name := range []string{"c1", "w1"} {
		awaitNode(t, s.client, name, func(n *corev1.Node) bool {
			return readyStatus(n) == corev1.ConditionTrue
		})
	}

	pod := awaitPod(t, s.client, "web", kubelet.IsReady)
	require.Equal(t, "w1", pod.Spec.NodeName)
	require.True(t, strings.HasPrefix(pod.Status.PodIP, "10.244."), pod.Status.PodIP)
}

func (s *kubeletSuite) testMissingSecret(t *testing.T) {
	awaitPod(t, s.client, "needs-secret", func(p *corev1.Pod) bool {
		return p.Status.Phase == corev1.PodPending
	})

	require.NoError(
		t,
		s.client.Do(
			t.Context(), "POST", "/api/v1/namespaces/default/secrets",
			&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "key"}}, nil,
		),
	)
	awaitPod(t, s.client, "needs-secret", kubelet.IsReady)
}

func (s *kubeletSuite) testJob(t *testing.T) {
	job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "once"}}
	job.Spec.Template.Spec = corev1.PodSpec{
		RestartPolicy: corev1.RestartPolicyNever,
		Containers:    []corev1.Container{{Name: "once", Image: "once"}},
	}

	require.NoError(t, s.client.Do(t.Context(), "POST", jobsPath, job, nil))
	Await(t, func() bool {
		var found batchv1.Job

		return s.client.Do(t.Context(), "GET", jobsPath+"/once", nil, &found) == nil &&
			found.Status.Succeeded == 1
	})
}

func (s *kubeletSuite) testPodReplacement(t *testing.T) {
	old := awaitPod(t, s.client, "web", kubelet.IsReady)
	require.NoError(
		t,
		s.client.Do(t.Context(), "DELETE", "/api/v1/namespaces/default/pods/"+old.Name, nil, nil),
	)
	awaitPod(t, s.client, "web", func(p *corev1.Pod) bool {
		return kubelet.IsReady(p) && p.UID != old.UID
	})
}

func (s *kubeletSuite) testFaults(t *testing.T) {
	driver := cniDaemonSet()
	driver.Name = "driver"
	driver.Spec.Selector.MatchLabels["app"] = "driver"
	driver.Spec.Template.Spec.Volumes = nil // without the CNI config mount, it is not a CNI
	require.NoError(t, s.client.Do(t.Context(), "POST", daemonSetsPath, driver, nil))

	hasReadyPods := func(number int32) func() bool {
		return func() bool {
			var found appsv1.DaemonSet

			return s.client.Do(t.Context(), "GET", daemonSetsPath+"/driver", nil, &found) == nil &&
				found.Status.NumberReady == number
		}
	}
	Await(t, hasReadyPods(2))

	faultsActive.Store(true)
	Await(t, hasReadyPods(0))
	awaitNode(t, s.client, "w1", func(n *corev1.Node) bool {
		return n.Status.Allocatable.Name(kubelet.Device, "").IsZero()
	})
	faultsActive.Store(false)
	Await(t, hasReadyPods(2))
}

func (s *kubeletSuite) testPowerCut(t *testing.T) {
	before := awaitPod(t, s.client, "web", kubelet.IsReady).Status.ContainerStatuses[0].ContainerID
	require.Regexp(t, "^containerd://[0-9a-f]{64}$", before)
	s.stopW1()
	awaitNode(t, s.client, "w1", func(n *corev1.Node) bool {
		return readyStatus(n) == corev1.ConditionUnknown
	})
	startKubelet(t, s.c1, "w1", "127.202.2.21", s.w1Config, "boot 2")

	node := awaitNode(t, s.client, "w1", func(n *corev1.Node) bool {
		return readyStatus(n) == corev1.ConditionTrue
	})
	require.Equal(t, "boot 2", node.Status.NodeInfo.BootID)
	awaitPod(t, s.client, "web", func(p *corev1.Pod) bool {
		return kubelet.IsReady(p) && p.Status.ContainerStatuses[0].ContainerID != before
	})
}

func (s *kubeletSuite) testMetadata(t *testing.T) {
	update := func(labels map[string]string, schedulable bool) {
		s.c1Kubelet.Update(s.cluster.Config(machine.TypeControlPlane, func(cfg *v1alpha1.Config) {
			cfg.ClusterConfig.AllowSchedulingOnControlPlanes = &schedulable
			cfg.MachineConfig.MachineNodeLabels = labels
		}))
	}

	update(map[string]string{"zone": "a"}, true)
	awaitNode(t, s.client, "c1", func(n *corev1.Node) bool {
		return !hasControlPlaneTaint(n) && n.Labels["zone"] == "a"
	})
	update(nil, false)
	awaitNode(t, s.client, "c1", func(n *corev1.Node) bool {
		return hasControlPlaneTaint(n) && n.Labels["zone"] == ""
	})
}

func (s *kubeletSuite) testServingCertificate(t *testing.T) {
	cfg := s.cluster.Config(machine.TypeWorker, func(cfg *v1alpha1.Config) {
		cfg.MachineConfig.MachineKubelet.KubeletExtraConfig.Object = map[string]any{
			"serverTLSBootstrap": true,
		}
	})
	w2, _ := startKubelet(t, s.c1, "w2", "127.202.2.22", cfg, "boot 1")
	createDeployment(t, s.client, "logs", corev1.PodSpec{NodeName: "w2"})
	pod := awaitPod(t, s.client, "logs", kubelet.IsReady)
	readLog := func() error {
		path := "/api/v1/namespaces/default/pods/" + pod.Name + "/log"

		return s.client.Do(t.Context(), "GET", path, nil, nil)
	}

	failure := readLog()
	require.ErrorContains(t, failure, "remote error: tls: internal error")
	require.True(t, controlplane.HasStatusCode(failure, http.StatusInternalServerError))
	require.NoError(t, s.client.Do(t.Context(), "GET", requestsPath+w2.PendingRequest(), nil, nil))

	createDeployment(t, s.client, "approver", corev1.PodSpec{NodeName: "w2"})
	Await(t, func() bool { return errors.Is(readLog(), io.EOF) }, "an empty log")
	require.Empty(t, w2.PendingRequest())
}

// faultsActive turns on the device and DaemonSet faults of every kubelet.
var faultsActive atomic.Bool

// startKubelet runs a kubelet until the test ends or the returned function is called.
func startKubelet(
	t *testing.T, controlPlane *Node, hostname, address string, cfg config.Provider, bootID string,
) (*kubelet.Kubelet, func()) {
	t.Helper()

	options := kubelet.Options{
		Hostname:       hostname,
		Address:        netip.MustParseAddr(address),
		Config:         cfg,
		BootID:         bootID,
		TalosVersion:   "v1.14.1",
		Arch:           "amd64",
		LogDir:         t.TempDir(),
		CertificateDir: t.TempDir(),
		NewClient:      controlPlane.NewClient,
		IsDeviceLost:   faultsActive.Load,
		DaemonSetsFail: faultsActive.Load,
	}
	if hostname == controlPlane.Hostname {
		options.StaticPods = controlPlane.StaticPodStatuses
	}

	started := kubelet.New(options)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})

	go func() {
		defer close(done)

		started.Run(ctx, func() {})
	}()

	stop := func() {
		cancel()
		<-done
	}
	t.Cleanup(stop)

	return started, stop
}

func readyStatus(node *corev1.Node) corev1.ConditionStatus {
	for _, condition := range node.Status.Conditions {
		if condition.Type == corev1.NodeReady {
			return condition.Status
		}
	}

	return ""
}

func hasControlPlaneTaint(node *corev1.Node) bool {
	for _, taint := range node.Spec.Taints {
		if taint.Key == "node-role.kubernetes.io/control-plane" {
			return true
		}
	}

	return false
}

func createDeployment(t *testing.T, client *controlplane.Client, name string, spec corev1.PodSpec) {
	t.Helper()

	spec.Containers = []corev1.Container{{Name: name, Image: name}}
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: name}}
	d.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}
	d.Spec.Template = corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: d.Spec.Selector.MatchLabels}, Spec: spec,
	}

	require.NoError(
		t, client.Do(t.Context(), "POST", "/apis/apps/v1/namespaces/default/deployments", d, nil),
	)
}

func awaitNode(
	t *testing.T, client *controlplane.Client, name string, condition func(*corev1.Node) bool,
) (node *corev1.Node) {
	t.Helper()
	Await(t, func() bool {
		node = &corev1.Node{}

		return client.Do(t.Context(), "GET", "/api/v1/nodes/"+name, nil, node) == nil &&
			condition(node)
	}, "node %s", name)

	return node
}

// awaitPod waits for the only pod of a Deployment.
func awaitPod(
	t *testing.T, client *controlplane.Client, app string, condition func(*corev1.Pod) bool,
) (pod *corev1.Pod) {
	t.Helper()
	Await(t, func() bool {
		var list corev1.PodList
		err := client.List(t.Context(), "/api/v1/namespaces/default/pods", "app="+app, &list)
		if err != nil || len(list.Items) != 1 {
			return false
		}

		pod = &list.Items[0]

		return condition(pod)
	}, "pod of %s", app)

	return pod
}
