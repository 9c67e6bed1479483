package machine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/resources/cluster"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"github.com/siderolabs/talos/pkg/machinery/resources/v1alpha1"
	corev1 "k8s.io/api/core/v1"

	"phoebe.dev/lab/machines/controlplane"
)

// readyPeriod is how often a ready machine says so again: clients hear only of new events.
const readyPeriod = time.Second

const criTime = 300 * time.Millisecond

// followServices keeps what the node tells of itself up to date.
func (b *boot) followServices(ctx context.Context) {
	var told time.Time

	for controlplane.Sleep(ctx, pollPeriod) {
		b.cutNetwork(b.has("drop"))

		if b.config() != nil {
			if err := errors.Join(b.followCluster(), b.followPods(), b.describeServices(), b.describeStaticPods()); err != nil {
				b.log("failed: %v", err)
			}
		}

		unmet := b.unmet()
		status := runtime.NewMachineStatus()

		b.mutex.Lock()
		stage := b.stage
		b.mutex.Unlock()

		status.TypedSpec().Stage, status.TypedSpec().Status.Ready, status.TypedSpec().Status.UnmetConditions = stage, len(unmet) == 0, unmet

		changed, err := b.put(status)
		if err != nil {
			b.log("failed: %v", err)
		}

		if changed || stage == runtime.MachineStageRunning && len(unmet) == 0 && time.Since(told) >= readyPeriod {
			told = time.Now()

			b.events.publish("", &machine.MachineStatusEvent{
				Stage:  machine.MachineStatusEvent_MachineStage(stage),
				Status: &machine.MachineStatusEvent_MachineStatus{Ready: len(unmet) == 0},
			})
		}
	}
}

// cutNetwork takes the node off the network, or brings it back. serveAPI does the same with the API.
func (b *boot) cutNetwork(cut bool) {
	b.applying.Lock()
	defer b.applying.Unlock()

	plane, kubelet := b.running()
	if cut == b.isCut || kubelet == nil || b.isEnding() {
		return
	}

	b.isCut = cut
	if plane != nil {
		plane.Pause(cut)
	}

	if cut {
		b.stopKubelet()
	} else {
		b.startKubelet()
	}
}

// isEnding: a sequence stops the node, whose services may still run.
func (b *boot) isEnding() bool {
	return !b.isStage(runtime.MachineStageBooting) && !b.isStage(runtime.MachineStageRunning)
}

// services are those that `talosctl services` lists.
func (b *boot) services() []controlplane.Status {
	all := []controlplane.Status{}
	for _, name := range []string{"apid", "machined"} {
		all = append(all, controlplane.Status{Name: name, State: controlplane.Running, Healthy: true, Message: "Health check successful"})
	}

	plane, kubelet := b.running()
	if plane != nil {
		all = append(all, plane.Statuses()[0])
	}

	if kubelet != nil {
		all = append(all, b.cri(), kubelet.Status())
	}

	if b.bootHalted.Load() {
		all = append(all, controlplane.Status{
			Name: "kubelet", State: controlplane.Waiting, Message: `Waiting for service "cri" to be registered`,
		})
	}

	for i, service := range all {
		if service.State == controlplane.Failed { // Talos restarts a service that exits
			all[i].State = controlplane.Waiting
			all[i].Message = fmt.Sprintf("Error running Containerd(%s), going to restart forever: %s",
				service.Name, service.Message)
		}
	}

	return all
}

// describeServices keeps a resource for each running service. startKubelet does so for its own.
func (b *boot) describeServices() (err error) {
	for _, status := range b.services() {
		service := v1alpha1.NewService(status.Name)
		spec := service.TypedSpec()
		spec.Running, spec.Healthy, spec.Unknown = true, status.Healthy, status.Unknown

		switch {
		case status.Name == "kubelet":
		case status.State == controlplane.Running:
			_, putErr := b.put(service)
			err = errors.Join(err, putErr)
		default:
			err = errors.Join(err, b.remove(service))
		}
	}

	return err
}

// cri is the service by which images are pulled: a node has it a moment after its configuration.
func (b *boot) cri() controlplane.Status {
	b.mutex.Lock()
	defer b.mutex.Unlock()

	if b.started.IsZero() || time.Since(b.started) < criTime {
		return controlplane.Status{Name: "cri", State: controlplane.Preparing}
	}

	return controlplane.Status{Name: "cri", State: controlplane.Running, Healthy: true, Message: "Health check successful"}
}

func (b *boot) staticPods() []controlplane.Status {
	plane, _ := b.running()
	if plane == nil {
		return nil
	}

	return plane.Statuses()[1:]
}

func (b *boot) servesKubernetes() bool {
	return !b.has("drop") && slices.ContainsFunc(b.staticPods(), func(s controlplane.Status) bool {
		return s.Name == k8s.APIServerID && s.State == controlplane.Running && s.Healthy
	})
}

// unmet is what keeps a node from being ready, by Talos's rules: what is unknown passes.
func (b *boot) unmet() []runtime.UnmetCondition {
	if b.isEnding() || b.config() == nil {
		return nil
	}

	var unmet []runtime.UnmetCondition

	add := func(name string, problems ...string) {
		if len(problems) > 0 {
			unmet = append(unmet, runtime.UnmetCondition{Name: name, Reason: strings.Join(problems, ", ")})
		}
	}

	var services, pods []string

	for _, s := range b.services() {
		if s.State != controlplane.Running {
			services = append(services, s.Name+" not running")
		} else if !s.Healthy && !s.Unknown {
			services = append(services, s.Name+" not healthy")
		}
	}

	for _, s := range b.staticPods() {
		if s.Pod.Name != "" && !s.PodReady() {
			pods = append(pods, s.Name+" not ready")
		}
	}

	add("services", services...)
	add("staticPods", pods...)

	if node := b.kubernetesNode(); node == nil || !nodeIsReady(node) {
		add("nodeReady", fmt.Sprintf("node %q is not ready", strings.ToLower(b.hostname())))
	}

	return unmet
}

func (b *boot) kubernetesNode() *corev1.Node {
	_, kubelet := b.running()
	if kubelet == nil {
		return nil
	}

	return kubelet.Node()
}

func nodeIsReady(node *corev1.Node) bool {
	return slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}

// followPods ends the boot once all services run, and lists the static pods.
func (b *boot) followPods() error {
	isWell := func(s controlplane.Status) bool { return s.State == controlplane.Running && s.Healthy }
	services := b.services()

	if b.isStage(runtime.MachineStageBooting) && !slices.ContainsFunc(services, func(s controlplane.Status) bool { return !isWell(s) }) {
		b.setStage(runtime.MachineStageRunning)
	}

	etcd := slices.IndexFunc(services, func(s controlplane.Status) bool { return s.Name == "etcd" })

	switch {
	case b.isEnding():
		return nil
	case b.has("drop"), etcd >= 0 && services[etcd].State != controlplane.Running:
		b.setPresent(false)
	case b.isStage(runtime.MachineStageRunning) && (etcd < 0 || services[etcd].Healthy):
		b.setPresent(true)
	}

	if etcd < 0 || !services[etcd].Healthy {
		return nil
	}

	plane, _ := b.running()

	var pods []resource.Resource

	for _, static := range plane.StaticPods() {
		text, err := json.Marshal(map[string]any{
			"apiVersion": "v1", "kind": "Pod",
			"metadata": map[string]any{"name": static.Name, "namespace": "kube-system", "annotations": static.Annotations},
			"spec":     map[string]any{"containers": []any{map[string]any{"name": static.Name, "image": static.Image, "command": static.Command}}},
		})
		pod := k8s.NewStaticPod(k8s.NamespaceName, static.Name)

		if err := errors.Join(err, json.Unmarshal(text, &pod.TypedSpec().Pod)); err != nil {
			return err
		}

		pods = append(pods, pod)
	}

	return b.putAll(k8s.NewStaticPod(k8s.NamespaceName, "").Metadata(), pods)
}

// member is what the discovery service last heard of a machine. Only a reset takes that back.
type member struct {
	clusterID string
	node      *cluster.Member
}

// followCluster tells the discovery service of this node, and the node of its cluster.
func (b *boot) followCluster() error {
	own := &member{clusterID: clusterID(b.config()), node: cluster.NewMember(cluster.NamespaceName, strings.ToLower(b.hostname()))}
	spec := own.node.TypedSpec()
	spec.Hostname, spec.Addresses, spec.MachineType = b.hostname(), []netip.Addr{b.Address}, b.config().Machine().Type()
	spec.OperatingSystem = fmt.Sprintf("Talos (%s)", b.system.Version)

	if !b.isEnding() {
		b.setMember(own)
	}

	var (
		members []resource.Resource
		servers []netip.Addr
	)

	for _, m := range b.lab.Machines() {
		m.mutex.Lock()
		known := m.member
		m.mutex.Unlock()

		if known != nil && known.clusterID == own.clusterID {
			members = append(members, known.node.DeepCopy())

			if known.node.TypedSpec().MachineType.IsControlPlane() {
				servers = append(servers, m.Address)
			}
		}
	}

	endpoints := k8s.NewEndpoint(k8s.ControlPlaneNamespaceName, k8s.ControlPlaneDiscoveredEndpointsID)
	endpoints.TypedSpec().Addresses = servers

	_, err := b.put(endpoints)
	if node := b.kubernetesNode(); node != nil {
		// By this Talos itself tells whether the node has joined the cluster.
		certificate := filepath.Join(b.disk.ephemeral(), "lib/kubelet/pki/kubelet-client-current.pem")
		if _, missing := os.Stat(certificate); missing != nil {
			err = errors.Join(err, write(certificate, nil))
		}

		status := k8s.NewNodeStatus(k8s.NamespaceName, node.Name)
		*status.TypedSpec() = k8s.NodeStatusSpec{
			Nodename: node.Name, NodeReady: nodeIsReady(node), Unschedulable: node.Spec.Unschedulable, Labels: node.Labels, Annotations: node.Annotations,
		}

		_, putErr := b.put(status)
		err = errors.Join(err, putErr)
	}

	return errors.Join(err, b.putAll(cluster.NewMember(cluster.NamespaceName, "").Metadata(), members))
}

func (m *Machine) setMember(known *member) {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	m.member = known
}

// isOutdated: the etcd of Talos 1.14 takes no older one in, once it is that of all members.
func (b *boot) isOutdated() bool {
	return !b.since("v1.14") && !slices.ContainsFunc(b.lab.clusterOf(b)[1:], func(other *boot) bool {
		return other.isControlPlane() && !other.since("v1.14")
	})
}

// peers are the addresses of the other control plane nodes that run.
func (b *boot) peers() []netip.Addr {
	var peers []netip.Addr

	for _, other := range b.lab.clusterOf(b)[1:] {
		if other.isControlPlane() && !other.has("drop") {
			peers = append(peers, other.Address)
		}
	}

	return peers
}
