package machine

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
)

// addressOverlap returns Talos's diagnostic for an address inside the pod or Service subnets, or
// nil. Talos ignores such an address, and so starts neither etcd nor the kubelet.
func addressOverlap(cfg config.Config, address netip.Addr) *runtime.Diagnostic {
	subnets := cfg.K8sNetworkConfig()
	if subnets == nil || !slices.ContainsFunc(
		slices.Concat(subnets.PodCIDRs(), subnets.ServiceCIDRs()),
		func(subnet netip.Prefix) bool { return subnet.Contains(address) },
	) {
		return nil
	}

	diagnostic := runtime.NewDiagnostic(runtime.NamespaceName, "address-overlap")
	*diagnostic.TypedSpec() = runtime.DiagnosticSpec{
		Message: "host and Kubernetes pod/service CIDR addresses overlap",
		Details: []string{
			fmt.Sprintf("host routed addresses: [%q]", netip.PrefixFrom(address, 24)),
			fmt.Sprintf("Kubernetes pod CIDRs: %q", subnets.PodCIDRs()),
			fmt.Sprintf("Kubernetes service CIDRs: %q", subnets.ServiceCIDRs()),
		},
	}

	return diagnostic
}
