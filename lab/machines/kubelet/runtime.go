package kubelet

import (
	"context"
	"net/http"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"phoebe.dev/lab/machines/controlplane"
)

// holdPod keeps a new pod pending while the container runtime cannot start it, and reports whether
// it does. Like a real kubelet, it gives the reason for a failed sandbox only in an Event.
func (k *Kubelet) holdPod(ctx context.Context, pod *corev1.Pod) (bool, error) {
	if k.CreateSandbox == nil || pod.Status.Phase == corev1.PodRunning {
		return false, nil
	}

	if failure := k.CreateSandbox(); failure != nil {
		if err := k.recordWarning(
			ctx, pod, "FailedCreatePodSandBox", "Failed to create pod sandbox: "+failure.Error(),
		); err != nil {
			return true, err
		}

		return true, k.setWaiting(ctx, pod, "ContainerCreating", "")
	}

	for _, container := range pod.Spec.Containers {
		if container.ImagePullPolicy != corev1.PullAlways { // the node has every image
			continue
		}

		if failure := k.ReachRegistry(container.Image); failure != nil {
			return true, k.setWaiting(ctx, pod, "ErrImagePull", failure.Error())
		}
	}

	return false, nil
}

func (k *Kubelet) setWaiting(ctx context.Context, pod *corev1.Pod, reason, message string) error {
	status := *pod.Status.DeepCopy()
	status.ContainerStatuses = nil

	for _, container := range pod.Spec.Containers {
		status.ContainerStatuses = append(status.ContainerStatuses, corev1.ContainerStatus{
			Name: container.Name, Image: container.Image,
			State: corev1.ContainerState{
				Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message},
			},
		})
	}

	return k.updatePodStatus(ctx, pod, status)
}

// recordWarning creates an Event, unless the pod's status shows that it has been handled before.
func (k *Kubelet) recordWarning(
	ctx context.Context, pod *corev1.Pod, reason, message string,
) error {
	if len(pod.Status.ContainerStatuses) > 0 {
		return nil
	}

	err := k.client.Do(ctx, "POST", "/api/v1/namespaces/"+pod.Namespace+"/events", corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Name: string(pod.UID)},
		InvolvedObject: corev1.ObjectReference{
			APIVersion: "v1", Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID,
		},
		Type: corev1.EventTypeWarning, Reason: reason, Message: message, LastTimestamp: now(),
	}, nil)
	if controlplane.HasStatusCode(err, http.StatusConflict) {
		return nil
	}

	return err
}
