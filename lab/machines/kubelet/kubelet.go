// Package kubelet simulates a node's kubelet: its Node, Lease and pods are objects in the real API
// server, and no container runs.
package kubelet

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"phoebe.dev/lab/machines/controlplane"
)

// Device is an extended resource that each node has, as if a device plugin had registered it.
const Device = "example.com/device"

const (
	syncPeriod  = 250 * time.Millisecond
	leasePeriod = 3 * time.Second
	// restartDelay is the time between the runs of a crash loop. Talos waits for five seconds.
	restartDelay = time.Second
)

// Options describe the kubelet's node.
type Options struct {
	Hostname                   string
	Address                    netip.Addr
	Config                     config.Config
	BootID, TalosVersion, Arch string
	LogDir, CertificateDir     string
	// NewClient returns a Kubernetes client for a user. It fails while no API server is available.
	NewClient func(controlplane.User) (*controlplane.Client, error)
	// StaticPods returns the statuses of the node's control plane pods. It is nil on a worker.
	StaticPods func() []controlplane.Status
	// IsDeviceLost reports whether the node's capacity of [Device] is zero. Optional.
	IsDeviceLost func() bool
	// DaemonSetsFail reports whether DaemonSet pods, except the CNI's, are unready. Optional.
	DaemonSetsFail func() bool
	// Lifetime is the time after which it exits, and cannot start again. Zero means never.
	Lifetime time.Duration
	// PullImage has to succeed before the kubelet starts. Optional.
	PullImage func(context.Context) error
	// CreateSandbox has to succeed before a pod starts, and ReachRegistry before a container with the
	// pull policy Always does. Set both or neither.
	CreateSandbox func() error
	ReachRegistry func(image string) error
	// WriteFile writes a file on the node, for the acceptance test's pod. Optional.
	WriteFile func(path, content string) error
}

// Kubelet is one node's kubelet.
type Kubelet struct {
	Options

	client            *controlplane.Client
	nodes             controlplane.Cache[corev1.Node, *corev1.Node]
	pods              controlplane.Cache[corev1.Pod, *corev1.Pod]
	networkReady      bool // a CNI's pod has run on the node
	lastPodIP         netip.Addr
	leaseRenewedAt    time.Time
	approvalCheckedAt time.Time

	config atomic.Pointer[config.Config]
	status atomic.Pointer[controlplane.Status]
	node   atomic.Pointer[corev1.Node]
}

// New creates a kubelet without starting it.
func New(options Options) *Kubelet {
	k := &Kubelet{Options: options}
	k.Update(options.Config)
	k.setStatus(controlplane.Preparing, false, "")

	return k
}

// Update sets the machine config from which the Node's labels, annotations and taints are synced.
func (k *Kubelet) Update(cfg config.Config) { k.config.Store(&cfg) }

// Status returns the state of the kubelet service.
func (k *Kubelet) Status() controlplane.Status { return *k.status.Load() }

// Node returns the last observed Node object, or nil before registration.
func (k *Kubelet) Node() *corev1.Node { return k.node.Load() }

func (k *Kubelet) setStatus(state controlplane.State, healthy bool, message string) {
	k.status.Store(&controlplane.Status{
		Name: "kubelet", State: state, Healthy: healthy, Message: message,
	})
}

// awaitImage pulls the kubelet's image, which Talos does only after it has stopped the previous
// kubelet. It reports false if ctx is canceled first.
func (k *Kubelet) awaitImage(ctx context.Context) bool {
	for k.PullImage != nil {
		err := k.PullImage(ctx)
		if err == nil {
			break
		}

		k.setStatus(controlplane.Failed, false, controlplane.PreStageFailure+err.Error())

		if !controlplane.Sleep(ctx, time.Second) {
			return false
		}
	}

	return true
}

// Run syncs the Node and its pods until ctx is canceled. Like a power cut, stopping leaves their
// objects unchanged. It calls exited once the kubelet no longer runs, which may be earlier.
func (k *Kubelet) Run(ctx context.Context, exited func()) {
	if !k.awaitImage(ctx) {
		exited()

		return
	}

	log, err := os.OpenFile(
		filepath.Join(k.LogDir, "kubelet.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600,
	)
	if err != nil {
		k.setStatus(controlplane.Failed, false, err.Error())
		exited()

		return
	}
	defer log.Close()

	if err = k.CheckFlags(); err == nil {
		err = k.serve(ctx, log)
	}

	exited()

	if err == nil {
		k.setStatus(controlplane.Finished, false, "Service finished successfully")

		return
	}

	k.setStatus(controlplane.Failed, false, "exit status 1")

	for again := true; again; again = controlplane.Sleep(ctx, restartDelay) {
		stamp := time.Now().Format("0102 15:04:05.000000")
		fmt.Fprintf(log, "E%s       1 run.go:72] \"command failed\" err=%q\n", stamp, err)
	}
}

// serve returns nil once ctx is canceled, or an error at the end of the kubelet's lifetime.
func (k *Kubelet) serve(ctx context.Context, log io.Writer) error {
	server, err := k.listen()
	if err != nil {
		return err
	}
	defer server.Close()

	fmt.Fprintf(log, `{"ts":%d,"msg":"Started kubelet"}`+"\n", time.Now().UnixMilli())
	// Talos checks the kubelet's local /healthz, which needs no API server.
	k.setStatus(controlplane.Running, true, "Health check successful")

	defer func() {
		if k.client != nil {
			k.client.Close()
		}
	}()

	for last, start := "", time.Now(); ctx.Err() == nil; controlplane.Sleep(ctx, syncPeriod) {
		if k.Lifetime > 0 && time.Since(start) > k.Lifetime {
			return errors.New("failed to run Kubelet: cgroup controller cpuset is missing")
		}

		if text := fmt.Sprint(k.sync(ctx)); text != last && ctx.Err() == nil {
			last = text
			fmt.Fprintf(log, "%s sync: %s\n", time.Now().Format(time.RFC3339), text)
		}
	}

	return nil
}

// CheckFlags fails if the kubelet cannot start. It rejects only flags that begin with "no-such",
// which tests use to simulate an unknown flag.
func (k *Kubelet) CheckFlags() error {
	for flag := range k.Config.K8sKubeletConfig().ExtraArgs() {
		if strings.HasPrefix(flag, "no-such") {
			return fmt.Errorf("failed to parse kubelet flag: unknown flag: --%s", flag)
		}
	}

	return nil
}

// sync runs one reconciliation of the Node, its Lease and its pods.
func (k *Kubelet) sync(ctx context.Context) error {
	if k.client == nil {
		if err := k.connect(ctx); err != nil {
			return err
		}
	}

	nodes, listed := k.nodes.Objects()
	if _, podsListed := k.pods.Objects(); !listed || !podsListed {
		return nil
	}

	if len(nodes) == 0 {
		err := k.client.Do(ctx, "POST", "/api/v1/nodes", k.initialNode(), nil)
		if controlplane.HasStatusCode(err, http.StatusConflict) {
			return nil // already registered, but not yet in the cache
		}

		return err
	}

	node := nodes[0]

	k.node.Store(node)

	return errors.Join(
		k.renewLease(ctx, node), k.syncPods(ctx, node), k.syncStaticPods(ctx, node),
		k.syncNode(ctx, node), k.syncCertificate(ctx),
	)
}

// connect creates the client and starts the caches. A control plane node connects as an
// administrator, because Talos sets labels there that NodeRestriction forbids to kubelets.
func (k *Kubelet) connect(ctx context.Context) error {
	user := controlplane.User{Name: "system:node:" + k.Hostname, Group: "system:nodes"}
	if (*k.config.Load()).Machine().Type().IsControlPlane() {
		user = controlplane.Admin
	}

	client, err := k.NewClient(user)
	if err != nil {
		return err
	}

	k.client = client
	go k.nodes.Run(ctx, client, "/api/v1/nodes?fieldSelector=metadata.name%3D"+k.Hostname)
	go k.pods.Run(ctx, client, "/api/v1/pods?fieldSelector=spec.nodeName%3D"+k.Hostname)

	return nil
}

func (k *Kubelet) renewLease(ctx context.Context, node *corev1.Node) error {
	if time.Since(k.leaseRenewedAt) < leasePeriod {
		return nil
	}

	now, seconds := metav1.NowMicro(), int32(40)

	path := "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/" + k.Hostname
	err := k.client.Do(ctx, "PATCH", path+"?force=true&fieldManager=kubelet", coordinationv1.Lease{
		TypeMeta: metav1.TypeMeta{APIVersion: "coordination.k8s.io/v1", Kind: "Lease"},
		ObjectMeta: metav1.ObjectMeta{
			Name: k.Hostname,
			OwnerReferences: []metav1.OwnerReference{{
				APIVersion: "v1", Kind: "Node", Name: k.Hostname, UID: node.UID,
			}},
		},
		Spec: coordinationv1.LeaseSpec{
			HolderIdentity: &k.Hostname, LeaseDurationSeconds: &seconds, RenewTime: &now,
		},
	}, nil)
	if err == nil {
		k.leaseRenewedAt = time.Now()
	}

	return err
}

// syncNode updates the Node's metadata, taints and status if they have changed.
func (k *Kubelet) syncNode(ctx context.Context, node *corev1.Node) error {
	var updateErr error // does not keep the kubelet from reporting its status

	if next := k.withConfiguredMetadata(node); !equality.Semantic.DeepEqual(node, next) {
		updateErr = k.client.Do(ctx, "PUT", "/api/v1/nodes/"+k.Hostname, next, nil)
	}

	status := k.nodeStatus(node)
	if equality.Semantic.DeepEqual(node.Status, status) {
		return updateErr
	}

	return k.client.Do(
		ctx, "PATCH", "/api/v1/nodes/"+k.Hostname+"/status", map[string]any{"status": status}, nil,
	)
}

func (k *Kubelet) nodeStatus(node *corev1.Node) corev1.NodeStatus {
	status := *node.Status.DeepCopy()
	status.Addresses = []corev1.NodeAddress{
		{Type: corev1.NodeInternalIP, Address: k.Address.String()},
		{Type: corev1.NodeHostName, Address: k.Hostname},
	}
	status.Capacity = corev1.ResourceList{ // room for the pods of any real node
		corev1.ResourceCPU:              resource.MustParse("1000"),
		corev1.ResourceMemory:           resource.MustParse("16Ti"),
		corev1.ResourceEphemeralStorage: resource.MustParse("1Pi"),
		corev1.ResourcePods:             resource.MustParse("1000"),
	}
	status.Capacity[Device] = resource.MustParse("1")

	if k.IsDeviceLost != nil && k.IsDeviceLost() { // as if the device plugin had not registered
		status.Capacity[Device] = resource.MustParse("0")
	}

	status.Allocatable = status.Capacity

	image := (*k.config.Load()).K8sKubeletConfig().Image()
	id := fmt.Sprintf("%x", sha256.Sum256([]byte(k.Hostname)))[:32]
	status.NodeInfo = corev1.NodeSystemInfo{
		MachineID:               id,
		SystemUUID:              id,
		BootID:                  k.BootID,
		KubeletVersion:          controlplane.ImageTag(image),
		OSImage:                 fmt.Sprintf("Talos (%s)", k.TalosVersion),
		OperatingSystem:         "linux",
		Architecture:            k.Arch,
		KernelVersion:           "6.18.0-talos",
		ContainerRuntimeVersion: "containerd://2.2.0",
	}

	k.setNodeConditions(&status)

	return status
}

// setNodeConditions updates the conditions. Unchanged ones keep their timestamps.
func (k *Kubelet) setNodeConditions(status *corev1.NodeStatus) {
	ready := corev1.NodeCondition{
		Type:    corev1.NodeReady,
		Status:  corev1.ConditionTrue,
		Reason:  "KubeletReady",
		Message: "kubelet is posting ready status",
	}
	if !k.networkReady {
		ready.Status, ready.Reason = corev1.ConditionFalse, "KubeletNotReady"
		ready.Message = "container runtime network not ready: NetworkReady=false " +
			"reason:NetworkPluginNotReady message:Network plugin returns error: " +
			"cni plugin not initialized"
	}

	for _, next := range []corev1.NodeCondition{
		{
			Type:   corev1.NodeMemoryPressure,
			Status: corev1.ConditionFalse,
			Reason: "KubeletHasSufficientMemory",
		},
		{
			Type:   corev1.NodeDiskPressure,
			Status: corev1.ConditionFalse,
			Reason: "KubeletHasNoDiskPressure",
		},
		{
			Type:   corev1.NodePIDPressure,
			Status: corev1.ConditionFalse,
			Reason: "KubeletHasSufficientPID",
		},
		ready,
	} {
		index := slices.IndexFunc(status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == next.Type
		})
		if index >= 0 && status.Conditions[index].Status == next.Status &&
			status.Conditions[index].Reason == next.Reason {
			continue
		}

		next.LastTransitionTime, next.LastHeartbeatTime = now(), now()
		if index < 0 {
			status.Conditions = append(status.Conditions, next)
		} else {
			status.Conditions[index] = next
		}
	}
}

// now returns the time in whole seconds, the precision that the API server stores.
func now() metav1.Time { return metav1.NewTime(time.Now().Truncate(time.Second)) }
