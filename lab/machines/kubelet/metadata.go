package kubelet

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/labels"
	"golang.org/x/mod/semver"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// initialNode is the Node that the kubelet creates. A worker registers without its configured
// labels, and with its taints only from Talos 1.14 on.
func (k *Kubelet) initialNode() *corev1.Node {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: k.Hostname, Labels: map[string]string{
		corev1.LabelHostname:      k.Hostname,
		corev1.LabelOSStable:      "linux",
		corev1.LabelArchStable:    k.Arch,
		"beta.kubernetes.io/os":   "linux",
		"beta.kubernetes.io/arch": k.Arch,
	}}}

	if (*k.config.Load()).Machine().Type().IsControlPlane() {
		return k.withConfiguredMetadata(node)
	}

	if semver.Compare(semver.MajorMinor(k.TalosVersion), "v1.14") >= 0 {
		node.Spec.Taints = k.withConfiguredMetadata(node).Spec.Taints
	}

	return node
}

// withConfiguredMetadata returns the Node as Talos's NodeApplyController writes it. That is a
// single update, so one label or taint that NodeRestriction rejects blocks all the others.
func (k *Kubelet) withConfiguredMetadata(node *corev1.Node) *corev1.Node {
	cfg := (*k.config.Load()).K8sNodeConfig()
	next := node.DeepCopy()
	next.Labels, next.Annotations = map[string]string{}, map[string]string{}
	maps.Copy(next.Labels, node.Labels)
	maps.Copy(next.Annotations, node.Annotations)

	editOwnedKeys(next, constants.AnnotationOwnedLabels, func(owned map[string]bool) {
		applyValues(next.Labels, cfg.Labels(), owned)
	})
	editOwnedKeys(next, constants.AnnotationOwnedAnnotations, func(owned map[string]bool) {
		applyValues(next.Annotations, cfg.Annotations(), owned)
	})
	editOwnedKeys(next, constants.AnnotationOwnedTaints, func(owned map[string]bool) {
		next.Spec.Taints = applyTaints(next.Spec.Taints, cfg.Taints(), owned)
	})

	return next
}

// editOwnedKeys passes edit the label, annotation or taint keys that Talos manages (owns), and
// saves the result. Talos records those keys in the given annotation, as a JSON list.
func editOwnedKeys(node *corev1.Node, annotation string, edit func(map[string]bool)) {
	var keys []string

	_ = json.Unmarshal([]byte(node.Annotations[annotation]), &keys) // absent at first

	owned := map[string]bool{}
	for _, key := range keys {
		owned[key] = true
	}

	edit(owned)
	delete(node.Annotations, annotation)

	if len(owned) > 0 {
		text, _ := json.Marshal(slices.Sorted(maps.Keys(owned))) // strings cannot fail
		node.Annotations[annotation] = string(text)
	}
}

// applyValues sets the configured keys and removes owned keys that are no longer configured.
// It never overwrites a value that Talos does not own.
func applyValues(current, configured map[string]string, owned map[string]bool) {
	for key, value := range configured {
		if existing, exists := current[key]; !exists || existing == value || owned[key] {
			current[key], owned[key] = value, true
		}
	}

	for key := range owned {
		// A Node from a real cluster's snapshot keeps the labels of its extensions.
		if _, ok := configured[key]; !ok && !strings.HasPrefix(key, constants.K8sExtensionPrefix) {
			delete(current, key)
			delete(owned, key)
		}
	}
}

// applyTaints is applyValues for taints, which are configured as "value:effect" by key.
func applyTaints(
	taints []corev1.Taint, configured map[string]string, owned map[string]bool,
) []corev1.Taint {
	for _, key := range slices.Sorted(maps.Keys(configured)) {
		value, text := labels.ParseTaint(configured[key])
		effect := corev1.TaintEffect(text)

		var current *corev1.Taint

		for i := range taints {
			if taints[i].Key == key {
				current = &taints[i]
			}
		}

		if current == nil {
			taints = append(taints, corev1.Taint{Key: key, Value: value, Effect: effect})
			owned[key] = true
		} else if owned[key] || current.Value == value && current.Effect == effect {
			current.Value, current.Effect, owned[key] = value, effect, true
		}
	}

	return slices.DeleteFunc(taints, func(taint corev1.Taint) bool {
		if _, ok := configured[taint.Key]; ok || !owned[taint.Key] {
			return false
		}

		delete(owned, taint.Key)

		return true
	})
}
