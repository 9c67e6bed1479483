package machine

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"

	"phoebe.dev/lab/machines/controlplane"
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

// selectNodeIP mimics Talos's NodeIPController, and reports whether the node has an address for
// its kubelet. If nodeIP.validSubnets matches nothing, Talos only logs that, and the node keeps the
// address that it has. The default model stands for any machine, and so has every address.
func (t *runningTalos) selectNodeIP(cfg config.Config) (bool, error) {
	nodeIP := k8s.NewNodeIP(k8s.NamespaceName, k8s.KubeletID)
	nodeIP.TypedSpec().Addresses = []netip.Addr{t.Address}

	if t.hasDefaultHardware() || cfg.K8sNodeConfig() == nil ||
		selects(cfg.K8sNodeConfig().NodeIP().ValidSubnets(), t.Address) {
		_, err := t.publish(nodeIP)

		return true, err
	}

	t.appendLog("controller-runtime", time.Now().UTC().Format("2006-01-02T15:04:05.000Z")+
		" WARN no suitable node IP found, please make sure .machine.kubelet.nodeIP filters and "+
		`pod/service subnets are set up correctly {"component": "controller-runtime", `+
		`"controller": "k8s.NodeIPController"}`)

	return false, nil
}

// selects reports whether a subnet filter matches an address. The last entry that contains the
// address decides. As in a firewall rule, 10.60.0.0/24 means 127.60.0.0/24.
func selects(subnets []string, address netip.Addr) bool {
	isSelected := len(subnets) == 0

	for _, entry := range subnets {
		cidr, isExclusion := strings.CutPrefix(entry, "!")
		if !strings.Contains(cidr, "/") {
			cidr += "/32"
		}

		subnet, err := netip.ParsePrefix(cidr)
		if err == nil &&
			netip.PrefixFrom(controlplane.ToLoopback(subnet.Addr()), subnet.Bits()).Contains(address) {
			isSelected = !isExclusion
		}
	}

	return isSelected
}
