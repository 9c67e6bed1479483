package kubelet

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"phoebe.dev/lab/machines/controlplane"
)

const cniFolder = "/etc/cni/net.d"

// IsCNI reports whether a pod is a network plugin, which it is if it mounts the CNI config folder.
func IsCNI(spec *corev1.PodSpec) bool {
	return slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool {
		return v.HostPath != nil &&
			strings.HasPrefix(path.Clean(v.HostPath.Path)+"/", cniFolder+"/")
	})
}

// IsReady reports whether a pod's Ready condition is true.
func IsReady(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

func (k *Kubelet) allPods() []*corev1.Pod {
	pods, _ := k.pods.Objects()

	return pods
}

// syncPods starts the pods that can run, and removes terminating ones.
func (k *Kubelet) syncPods(ctx context.Context, node *corev1.Node) error {
	var failures []error

	for _, pod := range k.allPods() {
		k.networkReady = k.networkReady || IsCNI(&pod.Spec) && IsReady(pod)

		switch {
		case pod.DeletionTimestamp != nil:
			failures = append(failures, k.deletePod(ctx, pod))
		case mirrorHash(pod) != "" || pod.Status.Phase == corev1.PodSucceeded ||
			pod.Status.Phase == corev1.PodFailed:
			// Mirror pods are synced separately, and finished pods stay finished.
		case !pod.Spec.HostNetwork && (!k.networkReady || k.podCIDR(node) == ""):
			// Pending until the pod network is ready.
		default:
			if err := k.startPod(ctx, node, pod); err != nil {
				failures = append(
					failures, fmt.Errorf("pod %s/%s: %w", pod.Namespace, pod.Name, err),
				)
			}
		}
	}

	return errors.Join(failures...)
}

// startPod marks a pod as running, or as succeeded if it belongs to a Job or never restarts.
func (k *Kubelet) startPod(ctx context.Context, node *corev1.Node, pod *corev1.Pod) error {
	if isHeld, err := k.holdPod(ctx, pod); isHeld {
		return err
	}

	ip := pod.Status.PodIP

	if pod.Status.Phase != corev1.PodRunning {
		err := k.checkReferences(ctx, pod)
		// A kubelet reads a container's variables after the pull (lib/rollout/probes/app-images.ts).
		if controlplane.HasStatusCode(err, http.StatusNotFound) &&
			len(pod.Spec.Containers[0].EnvFrom) > 0 {
			return k.setWaiting(ctx, pod, "CreateContainerConfigError", err.Error())
		} else if err != nil {
			return err
		}

		if ip == "" && !pod.Spec.HostNetwork {
			ip = k.nextPodIP(k.podCIDR(node))
		}
	}

	if pod.Spec.HostNetwork {
		ip = controlplane.PodAddress(k.Address).String()
	}

	if index := slices.IndexFunc(pod.Spec.Containers, needsSysModule); index >= 0 {
		return k.updatePodStatus(ctx, pod, k.refusedStatus(pod, ip, index))
	}

	if name, isLookup := lookedUpName(pod); isLookup {
		return k.finishLookup(ctx, pod, ip, name)
	}

	if line, file, isWriter := writtenFile(pod); isWriter && k.WriteFile != nil {
		if err := k.WriteFile(file, line+"\n"); err != nil {
			return err
		}
	}

	owner := metav1.GetControllerOf(pod)
	runsOnce := owner != nil && owner.Kind == "Job" ||
		pod.Spec.RestartPolicy == corev1.RestartPolicyNever

	if runsOnce && !isTestServer(pod) {
		return k.updatePodStatus(ctx, pod, k.podStatus(pod, corev1.PodSucceeded, ip, false))
	}

	isNonCNIDaemonSet := owner != nil && owner.Kind == "DaemonSet" && !IsCNI(&pod.Spec)

	ready := !isNonCNIDaemonSet || k.DaemonSetsFail == nil || !k.DaemonSetsFail()
	ready = ready && !k.awaitsCiliumCRDs(ctx, pod)

	return k.updatePodStatus(ctx, pod, k.podStatus(pod, corev1.PodRunning, ip, ready))
}

// isTestServer reports whether a pod is phoebe's server for the pod network's probe, which listens
// until it is deleted (lib/rollout/probes/checks.ts).
func isTestServer(pod *corev1.Pod) bool {
	return slices.Contains(pod.Spec.Containers[0].Command, "-ll")
}

// writtenFile returns what the acceptance test's pod writes, and where. The pod mounts the file's
// folder at the node's own path (tests/acceptance/volume.ts).
func writtenFile(pod *corev1.Pod) (line, file string, isWriter bool) {
	command := pod.Spec.Containers[0].Command
	if len(command) != 6 || command[3] != "write-file" {
		return "", "", false
	}

	return command[4], command[5], true
}

// podCIDR returns the node's range of pod addresses, or "" while it waits for one. If the
// controller manager assigns none, the CNI is assumed to have its own.
func (k *Kubelet) podCIDR(node *corev1.Node) string {
	if node.Spec.PodCIDR != "" || time.Since(node.CreationTimestamp.Time) < 30*time.Second {
		return node.Spec.PodCIDR
	}

	return fmt.Sprintf("100.64.%d.0/24", k.Address.As16()[15])
}

// nextPodIP allocates round-robin from the node's pod CIDR, so addresses are not reused at once.
func (k *Kubelet) nextPodIP(cidr string) string {
	prefix, err := netip.ParsePrefix(cidr)
	if err != nil {
		return ""
	}

	for range 1 << 16 {
		k.lastPodIP = k.lastPodIP.Next()
		if !prefix.Contains(k.lastPodIP) {
			k.lastPodIP = prefix.Masked().Addr().Next().Next() // the first one is the node's
		}

		if !slices.ContainsFunc(k.allPods(), func(p *corev1.Pod) bool {
			return p.Status.PodIP == k.lastPodIP.String()
		}) {
			break
		}
	}

	return k.lastPodIP.String()
}

// checkReferences fails if a Secret or ConfigMap that the pod requires is missing.
func (k *Kubelet) checkReferences(ctx context.Context, pod *corev1.Pod) error {
	text, err := json.Marshal(pod.Spec)
	if err != nil {
		return err
	}

	var spec any
	if err := json.Unmarshal(text, &spec); err != nil {
		return err
	}

	for _, reference := range requiredReferences(spec) {
		path := "/api/v1/namespaces/" + pod.Namespace + "/" + reference
		if err := k.client.Do(ctx, "GET", path, nil, nil); err != nil {
			return err
		}
	}

	return nil
}

// requiredReferences searches a pod spec, decoded as JSON, for Secrets and ConfigMaps that are not
// optional. It returns them as "secrets/<name>" and "configmaps/<name>".
func requiredReferences(in any) []string {
	var found []string

	switch value := in.(type) {
	case []any:
		for _, item := range value {
			found = append(found, requiredReferences(item)...)
		}
	case map[string]any:
		for key, item := range value {
			found = append(found, requiredReferences(item)...)

			found = append(found, fieldReferences(key, item)...)
		}
	}

	return found
}

// fieldReferences returns what a single field, such as secretKeyRef, requires.
func fieldReferences(key string, item any) (found []string) {
	source, _ := item.(map[string]any)
	resource := map[string]string{
		"secret": "secrets", "secretRef": "secrets", "secretKeyRef": "secrets",
		"configMap": "configmaps", "configMapRef": "configmaps", "configMapKeyRef": "configmaps",
	}[key]

	for _, name := range []any{source["name"], source["secretName"]} {
		// Kubernetes creates kube-root-ca.crt in every namespace.
		if name, ok := name.(string); ok && resource != "" && source["optional"] != true &&
			name != "kube-root-ca.crt" {
			found = append(found, resource+"/"+name)
		}
	}

	return found
}

func (k *Kubelet) podStatus(
	pod *corev1.Pod, phase corev1.PodPhase, ip string, ready bool,
) corev1.PodStatus {
	status := *pod.Status.DeepCopy()
	status.Phase = phase
	status.HostIP = k.Address.String()
	status.HostIPs = []corev1.HostIP{{IP: k.Address.String()}}
	status.PodIP, status.PodIPs = ip, []corev1.PodIP{{IP: ip}}

	if status.StartTime == nil {
		started := now()
		status.StartTime = &started
	}

	containers, restarted := k.containerStatuses(pod, ready)
	if phase == corev1.PodSucceeded {
		exit := &corev1.ContainerStateTerminated{Reason: "Completed", FinishedAt: now()}
		for i := range containers {
			containers[i].State = corev1.ContainerState{Terminated: exit}
		}
	}

	status.ContainerStatuses = containers
	setPodConditions(&status, ready, restarted)

	return status
}

// containerStatuses derives container IDs from the boot ID, so that a reboot counts as a restart.
func (k *Kubelet) containerStatuses(
	pod *corev1.Pod, ready bool,
) (statuses []corev1.ContainerStatus, restarted bool) {
	for i, container := range pod.Spec.Containers {
		next := corev1.ContainerStatus{
			Name:    container.Name,
			Image:   container.Image,
			ImageID: container.Image,
			Ready:   ready,
			Started: &ready,
			ContainerID: fmt.Sprintf(
				"containerd://%x", sha256.Sum256([]byte(k.BootID+string(pod.UID)+container.Name)),
			),
			State: corev1.ContainerState{
				Running: &corev1.ContainerStateRunning{StartedAt: now()},
			},
		}

		if i < len(pod.Status.ContainerStatuses) {
			before := pod.Status.ContainerStatuses[i]
			next.RestartCount = before.RestartCount

			if before.ContainerID == next.ContainerID {
				next.State = before.State
			} else if before.ContainerID != "" { // the node has rebooted
				next.RestartCount++
				restarted = true
			}
		}

		statuses = append(statuses, next)
	}

	return statuses, restarted
}

// setPodConditions updates the conditions that have changed, or all of them after a restart.
func setPodConditions(status *corev1.PodStatus, ready, restarted bool) {
	for kind, isTrue := range map[corev1.PodConditionType]bool{
		corev1.PodInitialized: true, corev1.ContainersReady: ready, corev1.PodReady: ready,
	} {
		next := corev1.PodCondition{
			Type: kind, Status: corev1.ConditionFalse, LastTransitionTime: now(),
		}
		if isTrue {
			next.Status = corev1.ConditionTrue
		}

		index := slices.IndexFunc(status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == kind
		})
		if index < 0 {
			status.Conditions = append(status.Conditions, next)
		} else if status.Conditions[index].Status != next.Status || restarted {
			status.Conditions[index] = next
		}
	}
}

func (k *Kubelet) updatePodStatus(
	ctx context.Context, pod *corev1.Pod, status corev1.PodStatus,
) error {
	if equality.Semantic.DeepEqual(pod.Status, status) {
		return nil
	}

	next := pod.DeepCopy()
	next.Status = status

	return ignoreStale(k.client.Do(ctx, "PUT", podPath(pod)+"/status", next, nil))
}

// deletePod deletes a pod without a grace period, because it has no containers to stop.
func (k *Kubelet) deletePod(ctx context.Context, pod *corev1.Pod) error {
	return ignoreStale(k.client.Do(ctx, "DELETE", podPath(pod), metav1.DeleteOptions{
		GracePeriodSeconds: new(int64(0)), Preconditions: &metav1.Preconditions{UID: &pod.UID},
	}, nil))
}

func podPath(pod *corev1.Pod) string {
	return "/api/v1/namespaces/" + pod.Namespace + "/pods/" + pod.Name
}

// ignoreStale drops errors caused by a stale cache. The next sync uses the newer object.
func ignoreStale(err error) error {
	if controlplane.HasStatusCode(err, http.StatusNotFound, http.StatusConflict) {
		return nil
	}

	return err
}

// mirrorHash returns the hash of the static pod that a mirror pod represents, or "" for other pods.
func mirrorHash(pod *corev1.Pod) string { return pod.Annotations[corev1.MirrorPodAnnotationKey] }

// syncStaticPods keeps a mirror pod for each static pod, and replaces it when the pod changes.
func (k *Kubelet) syncStaticPods(ctx context.Context, node *corev1.Node) error {
	if k.StaticPods == nil {
		return nil
	}

	mirrors := map[string]*corev1.Pod{}

	for _, pod := range k.allPods() {
		if mirrorHash(pod) != "" {
			mirrors[pod.Name] = pod
		}
	}

	var failures []error

	for _, status := range k.StaticPods() {
		name := status.Name + "-" + k.Hostname
		current := mirrors[name]
		delete(mirrors, name)

		wanted, err := k.mirrorPod(status.Pod, node)

		switch {
		case err != nil || current == nil && !status.PodHasStarted():
			// There is nothing to mirror.
		case current == nil:
			err = ignoreStale(
				k.client.Do(ctx, "POST", "/api/v1/namespaces/kube-system/pods", wanted, nil),
			)
		case status.PodHasStarted() && mirrorHash(current) != mirrorHash(wanted):
			err = k.deletePod(ctx, current)
		default:
			ip := controlplane.PodAddress(k.Address).String()
			next := k.podStatus(current, corev1.PodRunning, ip, status.PodReady())
			err = k.updatePodStatus(ctx, current, next)
		}

		failures = append(failures, err)
	}

	for _, disabled := range mirrors {
		failures = append(failures, k.deletePod(ctx, disabled))
	}

	return errors.Join(failures...)
}

func (k *Kubelet) mirrorPod(static controlplane.Pod, node *corev1.Node) (*corev1.Pod, error) {
	content, err := json.Marshal(static)
	if err != nil {
		return nil, err
	}

	annotations := maps.Clone(static.Annotations)
	if annotations == nil {
		annotations = map[string]string{}
	}

	annotations[corev1.MirrorPodAnnotationKey] = fmt.Sprintf("%x", sha256.Sum256(content))[:32]

	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name:        static.Name + "-" + k.Hostname,
			Namespace:   metav1.NamespaceSystem,
			Annotations: annotations,
			Labels: map[string]string{
				"tier": "control-plane", "k8s-app": static.Name, "component": static.Name,
			},
			OwnerReferences: []metav1.OwnerReference{{
				APIVersion: "v1",
				Kind:       "Node",
				Name:       k.Hostname,
				UID:        node.UID,
				Controller: new(true),
			}},
		},
		Spec: corev1.PodSpec{
			NodeName:    k.Hostname,
			HostNetwork: true,
			Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
			Containers: []corev1.Container{{
				Name: static.Name, Image: static.Image, Command: static.Command,
			}},
		},
	}, nil
}
