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

// etcdGracePeriod is how long Talos 1.15 keeps the static pods while etcd is unhealthy.
const etcdGracePeriod = 30 * time.Second

// runStatusLoop updates the node's status resources and emits events until ctx is canceled.
func (t *runningTalos) runStatusLoop(ctx context.Context) {
	var lastEventAt time.Time

	for controlplane.Sleep(ctx, pollPeriod) {
		t.setDisconnected(t.hasFault(faultNetworkDown))
		t.retryControllers()

		if t.config() != nil {
			if err := errors.Join(
				t.syncDiscovery(), t.syncServices(), t.publishStaticPodStatuses(),
				t.publishCertificateDiagnostic(),
			); err != nil {
				t.logLab("updating the status: %v", err)
			}
		}

		unmet := t.unmetConditions()
		status := runtime.NewMachineStatus()

		t.mutex.Lock()
		stage := t.stage
		t.mutex.Unlock()

		status.TypedSpec().Stage = stage
		status.TypedSpec().Status.Ready = len(unmet) == 0
		status.TypedSpec().Status.UnmetConditions = unmet

		changed, err := t.publish(status)
		if err != nil {
			t.logLab("updating the status: %v", err)
		}

		if changed ||
			stage == runtime.MachineStageRunning && len(unmet) == 0 &&
				time.Since(lastEventAt) >= readyEventPeriod {
			lastEventAt = time.Now()

			t.events.publish("", &machine.MachineStatusEvent{
				Stage:  machine.MachineStatusEvent_MachineStage(stage),
				Status: &machine.MachineStatusEvent_MachineStatus{Ready: len(unmet) == 0},
			})
		}
	}
}

// syncServices updates everything that follows from the state of the services.
func (t *runningTalos) syncServices() error {
	t.statusMutex.Lock()
	defer t.statusMutex.Unlock()

	// Read this first, so that etcd's new spec is never published beside its old process's health.
	membership, isReported := t.membership()
	err := errors.Join(t.syncAvailability(), t.publishServices())

	if isReported {
		controlPlane, _ := t.controlPlaneAndKubelet()
		err = errors.Join(err, t.publishEtcd(membership, controlPlane.EtcdStatus().Healthy))
	}

	return err
}

// membership returns false on a worker, before the services start, and up to Talos 1.14.
func (t *runningTalos) membership() (controlplane.Membership, bool) {
	controlPlane, _ := t.controlPlaneAndKubelet()
	if controlPlane == nil {
		return controlplane.Membership{}, false
	}

	return controlPlane.Membership()
}

// isEtcdUnlisted reports whether a node with Talos 1.15 has yet to start the service etcd.
func (t *runningTalos) isEtcdUnlisted() bool {
	membership, isReported := t.membership()

	return isReported && !membership.IsServiceListed
}

// publishCertificateDiagnostic maintains the diagnostic of a kubelet whose serving certificate is
// not approved. Real Talos takes more than a minute to report it.
func (t *runningTalos) publishCertificateDiagnostic() error {
	diagnostic := runtime.NewDiagnostic(runtime.NamespaceName, "kubelet-csr")

	_, kubelet := t.controlPlaneAndKubelet()
	if kubelet == nil || kubelet.PendingRequest() == "" {
		return t.unpublish(diagnostic)
	}

	*diagnostic.TypedSpec() = runtime.DiagnosticSpec{
		Message: "kubelet server certificate rotation is enabled, but CSR is not approved",
		Details: []string{
			"kubelet API error: remote error: tls: internal error",
			"pending CSRs: " + kubelet.PendingRequest(),
		},
	}
	_, err := t.publish(diagnostic)

	return err
}

// setDisconnected simulates losing or regaining the network: it suspends the control plane and
// stops the kubelet, or resumes both.
func (t *runningTalos) setDisconnected(disconnected bool) {
	t.servicesMutex.Lock()
	defer t.servicesMutex.Unlock()

	controlPlane, kubelet := t.controlPlaneAndKubelet()
	if disconnected == t.isDisconnected || kubelet == nil || t.isInMaintenanceOrStopping() {
		return
	}

	t.isDisconnected = disconnected
	if controlPlane != nil {
		controlPlane.Pause(disconnected)
	}

	if disconnected {
		t.stopKubelet()
	} else {
		t.startKubelet()
	}
}

func (t *runningTalos) isInMaintenanceOrStopping() bool {
	return !t.isStage(runtime.MachineStageBooting) && !t.isStage(runtime.MachineStageRunning)
}

// services returns what `talosctl services` lists.
func (t *runningTalos) services() []controlplane.Status {
	controlPlane, kubelet := t.controlPlaneAndKubelet()

	names := []string{"apid", "machined"}
	if controlPlane != nil {
		names = append(names, "trustd")
	}

	all := []controlplane.Status{}
	for _, name := range names {
		all = append(all, controlplane.Status{
			Name:    name,
			State:   controlplane.Running,
			Healthy: true,
			Message: "Health check successful",
		})
	}

	if controlPlane != nil && !t.isEtcdUnlisted() {
		all = append(all, controlPlane.EtcdStatus())
	}

	if kubelet != nil {
		all = append(all, t.criStatus(), kubelet.Status())
		all = append(all, t.waitingExtensions()...)
	}

	if t.bootHalted.Load() {
		all = append(all, controlplane.Status{
			Name:    "kubelet",
			State:   controlplane.Waiting,
			Message: `Waiting for service "cri" to be registered`,
		})
	}

	for i, service := range all {
		hasRun := !strings.HasPrefix(service.Message, controlplane.PreStageFailure)
		if service.State == controlplane.Failed && hasRun { // Talos restarts a service that exits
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
func (t *runningTalos) publishServices() (err error) {
	for _, status := range t.services() {
		service := v1alpha1.NewService(status.Name)
		spec := service.TypedSpec()
		spec.Running, spec.Healthy, spec.Unknown = true, status.Healthy, status.Unknown

		switch {
		case status.Name == "kubelet":
		case status.State == controlplane.Running:
			_, publishErr := t.publish(service)
			err = errors.Join(err, publishErr)
		default:
			err = errors.Join(err, t.unpublish(service))
		}
	}

	return err
}

// criStatus returns the status of the container runtime, which image pulls need.
func (t *runningTalos) criStatus() controlplane.Status {
	t.mutex.Lock()
	defer t.mutex.Unlock()

	if t.servicesStartedAt.IsZero() || time.Since(t.servicesStartedAt) < criStartDuration {
		return controlplane.Status{Name: "cri", State: controlplane.Preparing}
	}

	return controlplane.Status{
		Name: "cri", State: controlplane.Running, Healthy: true, Message: "Health check successful",
	}
}

func (t *runningTalos) staticPods() []controlplane.Status {
	controlPlane, _ := t.controlPlaneAndKubelet()
	if controlPlane == nil {
		return nil
	}

	return controlPlane.StaticPodStatuses()
}

// servesKubernetes reports whether the node's API server is healthy and reachable.
func (t *runningTalos) servesKubernetes() bool {
	return !t.hasFault(faultNetworkDown) &&
		slices.ContainsFunc(t.staticPods(), func(s controlplane.Status) bool {
			return s.Name == k8s.APIServerID && s.State == controlplane.Running && s.Healthy
		})
}

// unmetConditions lists why the node is not ready. As in Talos, unknown health counts as healthy.
func (t *runningTalos) unmetConditions() []runtime.UnmetCondition {
	if t.isInMaintenanceOrStopping() || t.config() == nil {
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

	if t.isEtcdUnlisted() {
		services = append(services, "etcd not running")
	}

	for _, s := range t.services() {
		if strings.HasPrefix(s.Name, "ext-") && s.State == controlplane.Waiting {
			continue // Talos's check sees only an extension that has started
		}

		if s.State != controlplane.Running {
			services = append(services, s.Name+" not running")
		} else if !s.Healthy && !s.Unknown {
			services = append(services, s.Name+" not healthy")
		}
	}

	for _, s := range t.staticPods() {
		if s.PodHasStarted() && !s.PodReady() {
			pods = append(pods, s.Name+" not ready")
		}
	}

	add("services", services...)
	add("staticPods", pods...)

	if node, name := t.kubernetesNode(), strings.ToLower(t.hostname()); node == nil {
		add("nodeReady", fmt.Sprintf("node %q status is not available yet", name))
	} else if !nodeIsReady(node) {
		add("nodeReady", fmt.Sprintf("node %q is not ready", name))
	}

	return unmet
}

func (t *runningTalos) kubernetesNode() *corev1.Node {
	_, kubelet := t.controlPlaneAndKubelet()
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
// It also publishes the static pods, which Talos lists only while etcd is healthy.
func (t *runningTalos) syncAvailability() error {
	// Without a kubelet, such as during a stalled installation, not all services are listed yet.
	controlPlane, kubelet := t.controlPlaneAndKubelet()
	membership, isReported := t.membership()
	hasBooted := kubelet != nil && !slices.ContainsFunc(t.services(), func(s controlplane.Status) bool {
		isAwaited := s.Name != "etcd" || !isReported // Talos 1.15 boots without waiting for etcd

		return isAwaited && (s.State != controlplane.Running || !s.Healthy)
	})

	if t.isStage(runtime.MachineStageBooting) && hasBooted {
		t.setStage(runtime.MachineStageRunning)
	}

	etcd := controlplane.Status{State: controlplane.Running, Healthy: true} // a worker needs none
	if controlPlane != nil {
		etcd = controlPlane.EtcdStatus()
	}

	switch {
	case t.isInMaintenanceOrStopping():
		return nil
	case t.hasFault(faultNetworkDown), etcd.State != controlplane.Running:
		t.setAvailable(false)
	case t.isStage(runtime.MachineStageRunning) && etcd.Healthy:
		t.setAvailable(true)
	}

	switch {
	case controlPlane == nil:
		return nil
	case etcd.Healthy:
		t.etcdHealthyAt = time.Now()
	case membership.Service == nil || time.Since(t.etcdHealthyAt) > etcdGracePeriod:
		return t.replaceResources(k8s.NewStaticPod(k8s.NamespaceName, "").Metadata(), nil)
	}

	return t.publishStaticPods()
}

func (t *runningTalos) publishStaticPods() error {
	controlPlane, _ := t.controlPlaneAndKubelet()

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

	return t.replaceResources(k8s.NewStaticPod(k8s.NamespaceName, "").Metadata(), pods)
}
