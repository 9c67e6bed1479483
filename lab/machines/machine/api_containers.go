package machine

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"phoebe.dev/lab/machines/controlplane"
)

// sandboxImage is the image of every pod's sandbox in Talos 1.14.
const sandboxImage = "registry.k8s.io/pause:3.10.2"

// Containers lists the sandboxes and containers of static pods. No others are simulated.
func (s *server) Containers(
	_ context.Context, in *machine.ContainersRequest,
) (*machine.ContainersResponse, error) {
	if s.criStatus().State != controlplane.Running {
		return nil, status.Error(codes.Unavailable,
			"dial unix /run/containerd/containerd.sock: connect: no such file or directory")
	}

	list := &machine.Container{}

	for _, pod := range s.staticPods() {
		if !pod.PodHasStarted() || in.GetNamespace() != constants.K8sContainerdNamespace {
			continue
		}

		container := &machine.ContainerInfo{
			Namespace: in.GetNamespace(),
			PodId:     s.podID(pod),
			Name:      pod.Name,
			Image:     pod.Pod.Image,
			Id:        s.podID(pod) + ":" + pod.Name + ":" + containerID(pod)[:12],
			Status:    "CONTAINER_EXITED",
		}
		if pod.State == controlplane.Running {
			container.Status = "CONTAINER_RUNNING"
		}

		sandbox := &machine.ContainerInfo{
			Namespace: in.GetNamespace(),
			PodId:     s.podID(pod),
			Name:      s.podID(pod),
			Image:     sandboxImage,
			Id:        s.podID(pod),
			Status:    "SANDBOX_READY",
		}

		list.Containers = append(list.Containers, sandbox, container)
	}

	return &machine.ContainersResponse{Messages: []*machine.Container{list}}, nil
}

func (t *runningTalos) podID(pod controlplane.Status) string {
	return "kube-system/" + pod.Name + "-" + strings.ToLower(t.hostname())
}

// containerID stays the same across restarts, because all restarts share one log file.
func containerID(pod controlplane.Status) string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, pod.Name, pod.PodStartedAt)))
}

// containerLogName finds the log for "namespace/pod:container", optionally followed by ":id".
func (t *runningTalos) containerLogName(id string) (string, error) {
	for _, pod := range t.staticPods() {
		rest, found := strings.CutPrefix(id, t.podID(pod)+":"+pod.Name)
		if found && strings.HasPrefix(":"+containerID(pod), rest) {
			return pod.Name, nil
		}
	}

	return "", fmt.Errorf("container %q not found", id)
}

// publishStaticPodStatuses publishes the kubelet's view of static pods, which needs no API server.
func (t *runningTalos) publishStaticPodStatuses() error {
	var all []resource.Resource

	_, kubelet := t.controlPlaneAndKubelet()

	for _, pod := range t.staticPods() {
		if pod.PodHasStarted() && kubelet != nil && kubelet.Status().State == controlplane.Running {
			published := k8s.NewStaticPodStatus(k8s.NamespaceName, t.podID(pod))
			published.TypedSpec().PodStatus = podStatus(pod)
			all = append(all, published)
		}
	}

	return t.replaceResources(k8s.NewStaticPodStatus(k8s.NamespaceName, "").Metadata(), all)
}

// podStatus returns a static pod's Kubernetes PodStatus as unstructured data.
func podStatus(pod controlplane.Status) map[string]any {
	type object = map[string]any

	id := "containerd://" + containerID(pod)
	container := object{
		"name": pod.Name, "image": pod.Pod.Image, "containerID": id,
		"ready": pod.PodReady(), "restartCount": pod.Restarts,
	}

	switch pod.State {
	case controlplane.Running:
		container["state"] = object{"running": object{}}
	case controlplane.Failed:
		container["state"] = object{"waiting": object{"reason": "CrashLoopBackOff"}}
		container["lastState"] = object{"terminated": object{"exitCode": 1, "containerID": id}}
	default:
		container["state"] = object{"waiting": object{"reason": "ContainerCreating"}}
	}

	ready := object{"type": "Ready", "status": "False"}
	if pod.PodReady() {
		ready["status"] = "True"
	}

	return object{
		"phase": "Running", "startTime": pod.PodStartedAt.UTC().Format(time.RFC3339),
		"conditions": []any{ready}, "containerStatuses": []any{container},
	}
}
