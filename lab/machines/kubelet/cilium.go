package kubelet

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// lastCiliumCRD is the CRD that the simulated operator creates last.
const lastCiliumCRD = "ciliumpodippools"

// awaitsCiliumCRDs reports whether a pod is a Cilium agent that cannot become ready yet. Like a
// real agent, it waits at its start until the operator has registered the CRDs.
func (k *Kubelet) awaitsCiliumCRDs(ctx context.Context, pod *corev1.Pod) bool {
	if pod.Spec.Containers[0].Name != "cilium-agent" || IsReady(pod) {
		return false
	}

	// A worker's kubelet may not read CRDs, but every user may use API discovery.
	var served metav1.APIResourceList

	err := k.client.Do(ctx, "GET", "/apis/cilium.io/v2", nil, &served)

	return err != nil || !slices.ContainsFunc(served.APIResources, func(r metav1.APIResource) bool {
		return r.Name == lastCiliumCRD
	})
}
