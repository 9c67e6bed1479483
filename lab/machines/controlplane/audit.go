package controlplane

import (
	"fmt"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	"k8s.io/apimachinery/pkg/runtime"
)

// auditPolicy has the fields of audit.k8s.io/v1's Policy.
type auditPolicy struct {
	APIVersion        string         `json:"apiVersion"`
	Kind              string         `json:"kind"`
	Metadata          map[string]any `json:"metadata"`
	Rules             []auditRule    `json:"rules"`
	OmitStages        []string       `json:"omitStages"`
	OmitManagedFields bool           `json:"omitManagedFields"`
}

type auditRule struct {
	Level      string   `json:"level"`
	Users      []string `json:"users"`
	UserGroups []string `json:"userGroups"`
	Verbs      []string `json:"verbs"`
	Resources  []struct {
		Group         string   `json:"group"`
		Resources     []string `json:"resources"`
		ResourceNames []string `json:"resourceNames"`
	} `json:"resources"`
	Namespaces        []string `json:"namespaces"`
	NonResourceURLs   []string `json:"nonResourceURLs"`
	OmitStages        []string `json:"omitStages"`
	OmitManagedFields bool     `json:"omitManagedFields"`
}

// CheckAuditPolicy decodes the audit policy strictly. Talos does that only after it has accepted
// the config, when it renders the static pods.
func CheckAuditPolicy(cfg config.Config) error {
	policy := cfg.K8sAuditPolicyConfig()
	if policy == nil {
		return nil
	}

	if err := runtime.DefaultUnstructuredConverter.FromUnstructuredWithValidation(
		policy.Configuration(), &auditPolicy{}, true,
	); err != nil {
		return fmt.Errorf(`error generating configuration "auditpolicy.yaml" for `+
			`"kube-apiserver": error unmarshaling audit policy configuration: %w`, err)
	}

	return nil
}
