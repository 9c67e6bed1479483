package kubelet

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// needsSysModule reports whether a container asks for a capability that Talos gives to none.
func needsSysModule(container corev1.Container) bool {
	security := container.SecurityContext
	if security == nil || security.Capabilities == nil ||
		(security.Privileged != nil && *security.Privileged) {
		return false
	}

	return slices.Contains(security.Capabilities.Add, "SYS_MODULE")
}

// refusedStatus returns the status of a pod whose container the runtime refuses to start.
func (k *Kubelet) refusedStatus(pod *corev1.Pod, ip string, index int) corev1.PodStatus {
	status := k.podStatus(pod, corev1.PodRunning, ip, false)
	container := &status.ContainerStatuses[index]
	container.State = corev1.ContainerState{
		Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"},
	}
	container.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{
		ExitCode: 128, Reason: "StartError", Message: "unable to apply caps: operation not permitted",
	}

	return status
}
