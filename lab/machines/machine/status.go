package machine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"github.com/siderolabs/talos/pkg/machinery/resources/v1alpha1"
	corev1 "k8s.io/api/core/v1"

	"phoebe.dev/lab/machines/controlplane"
)

// readyEventPeriod is how often a ready node repeats its status event, because watchers receive
// only new events.
const readyEventPeriod = time.Second

// criStartDuration is the simulated startup time of the container runtime.
const criStartDuration = 300 * time.Millisecond

// runStatusLoop updates the node's status resources and emits events until ctx is canceled.
func (b *boot) runStatusLoop(ctx context.Context) {
	var lastEventAt time.Time

	for controlplane.Sleep(ctx, pollPeriod) {
		b.setDisconnected(b.hasFault(faultDrop))

		if b.config() != nil {
			if err := errors.Join(
				b.syncDiscovery(), b.syncAvailability(), b.publishServices(),
				b.publishStaticPodStatuses(),
			); err != nil {
				b.logLab("updating the status: %v", err)
			}
		}

		unmet := b.unmetConditions()
		status := runtime.NewMachineStatus()

		b.mutex.Lock()
		stage := b.stage
		b.mutex.Unlock()

		status.TypedSpec().Stage = stage
		status.TypedSpec().Status.Ready = len(unmet) == 0
		status.TypedSpec().Status.UnmetConditions = unmet

		changed, err := b.publish(status)
		if err != nil {
			b.logLab("updating the status: %v", err)
		}

		if changed ||
			stage == runtime.MachineStageRunning && len(unmet) == 0 &&
				time.Since(lastEventAt) >= readyEventPeriod {
			lastEventAt = time.Now()

			b.events.publish("", &machine.MachineStatusEvent{
				Stage:  machine.MachineStatusEvent_MachineStage(stage),
				Status: &machine.MachineStatusEvent_MachineStatus{Ready: len(unmet) == 0},
			})
		}
	}
}

// setDisconnected simulates losing or regaining the network: it suspends the control plane and
// stops the kubelet, or resumes both.
func (b *boot) setDisconnected(disconnected bool) {
	b.applying.Lock()
	defer b.applying.Unlock()

	controlPlane, kubelet := b.components()
	if disconnected == b.isDisconnected || kubelet == nil || b.isOutOfService() {
		return
	}

	b.isDisconnected = disconnected
	if controlPlane != nil {
		controlPlane.Pause(disconnected)
	}

	if disconnected {
		b.stopKubelet()
	} else {
		b.startKubelet()
	}
}

// isOutOfService reports whether the node is in maintenance mode or shutting down.
func (b *boot) isOutOfService() bool {
	return !b.isStage(runtime.MachineStageBooting) && !b.isStage(runtime.MachineStageRunning)
}

// services returns what `talosctl services` lists.
func (b *boot) services() []controlplane.Status {
	all := []controlplane.Status{}
	for _, name := range []string{"apid", "machined"} {
		all = append(all, controlplane.Status{
			Name:    name,
			State:   controlplane.Running,
			Healthy: true,
			Message: "Health check successful",
		})
	}

	controlPlane, kubelet := b.components()
	if controlPlane != nil {
		all = append(all, controlPlane.Statuses()[0])
	}

	if kubelet != nil {
		all = append(all, b.cri(), kubelet.Status())
	}

	if b.bootHalted.Load() {
		all = append(all, controlplane.Status{
			Name:    "kubelet",
			State:   controlplane.Waiting,
			Message: `Waiting for service "cri" to be registered`,
		})
	}

	for i, service := range all {
		if service.State == controlplane.Failed { // Talos restarts a service that exits
			all[i].State = controlplane.Waiting
			all[i].Message = fmt.Sprintf(
				"Error running Containerd(%s), going to restart forever: %s",
				service.Name, service.Message,
			)
		}
	}

	return all
}

// publishServices keeps a resource for each running service. The kubelet's is published when it
// starts instead, so that no restart is missed.
func (b *boot) publishServices() (err error) {
	for _, status := range b.services() {
		service := v1alpha1.NewService(status.Name)
		spec := service.TypedSpec()
		spec.Running, spec.Healthy, spec.Unknown = true, status.Healthy, status.Unknown

		switch {
		case status.Name == "kubelet":
		case status.State == controlplane.Running:
			_, publishErr := b.publish(service)
			err = errors.Join(err, publishErr)
		default:
			err = errors.Join(err, b.unpublish(service))
		}
	}

	return err
}

// cri returns the status of the container runtime, which image pulls need.
func (b *boot) cri() controlplane.Status {
	b.mutex.Lock()
	defer b.mutex.Unlock()

	if b.servicesStartedAt.IsZero() || time.Since(b.servicesStartedAt) < criStartDuration {
		return controlplane.Status{Name: "cri", State: controlplane.Preparing}
	}

	return controlplane.Status{
		Name: "cri", State: controlplane.Running, Healthy: true, Message: "Health check successful",
	}
}

func (b *boot) staticPods() []controlplane.Status {
	controlPlane, _ := b.components()
	if controlPlane == nil {
		return nil
	}

	return controlPlane.Statuses()[1:]
}

// servesKubernetes reports whether the node's API server is healthy and reachable.
func (b *boot) servesKubernetes() bool {
	return !b.hasFault(faultDrop) &&
		slices.ContainsFunc(b.staticPods(), func(s controlplane.Status) bool {
			return s.Name == k8s.APIServerID && s.State == controlplane.Running && s.Healthy
		})
}

// unmetConditions lists why the node is not ready. As in Talos, unknown health counts as healthy.
func (b *boot) unmetConditions() []runtime.UnmetCondition {
	if b.isOutOfService() || b.config() == nil {
		return nil
	}

	var unmet []runtime.UnmetCondition

	add := func(name string, problems ...string) {
		if len(problems) > 0 {
			unmet = append(unmet, runtime.UnmetCondition{
				Name: name, Reason: strings.Join(problems, ", "),
			})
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
	_, kubelet := b.components()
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

// syncAvailability enters the running stage once all services are healthy, and records outages.
// While etcd is healthy, it also publishes the static pods.
func (b *boot) syncAvailability() error {
	isUnhealthy := func(s controlplane.Status) bool {
		return s.State != controlplane.Running || !s.Healthy
	}
	services := b.services()

	if b.isStage(runtime.MachineStageBooting) && !slices.ContainsFunc(services, isUnhealthy) {
		b.setStage(runtime.MachineStageRunning)
	}

	etcd := slices.IndexFunc(services, func(s controlplane.Status) bool { return s.Name == "etcd" })

	switch {
	case b.isOutOfService():
		return nil
	case b.hasFault(faultDrop), etcd >= 0 && services[etcd].State != controlplane.Running:
		b.setAvailable(false)
	case b.isStage(runtime.MachineStageRunning) && (etcd < 0 || services[etcd].Healthy):
		b.setAvailable(true)
	}

	if etcd < 0 || !services[etcd].Healthy {
		return nil
	}

	return b.publishStaticPods()
}

func (b *boot) publishStaticPods() error {
	controlPlane, _ := b.components()

	var pods []resource.Resource

	for _, static := range controlPlane.StaticPods() {
		text, err := json.Marshal(map[string]any{
			"apiVersion": "v1", "kind": "Pod",
			"metadata": map[string]any{
				"name": static.Name, "namespace": "kube-system", "annotations": static.Annotations,
			},
			"spec": map[string]any{
				"containers": []any{
					map[string]any{
						"name": static.Name, "image": static.Image, "command": static.Command,
					},
				},
			},
		})
		pod := k8s.NewStaticPod(k8s.NamespaceName, static.Name)

		if err := errors.Join(err, json.Unmarshal(text, &pod.TypedSpec().Pod)); err != nil {
			return err
		}

		pods = append(pods, pod)
	}

	return b.replaceAll(k8s.NewStaticPod(k8s.NamespaceName, "").Metadata(), pods)
}
