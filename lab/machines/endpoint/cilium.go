package endpoint

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"phoebe.dev/lab/machines/controlplane"
)

// crdDelay is how long Cilium's operator runs before it creates its CRDs. Helm checks a release
// every two seconds, so it returns earlier unless it waits for an agent.
const crdDelay = 3 * time.Second

// simulateCiliumOperator creates Cilium's CRDs and assigns load balancer IPs (LB IPAM), as long as
// the operator's Deployment is ready.
func (s *serviceController) simulateCiliumOperator(
	ctx context.Context, services []corev1.Service,
) error {
	var operators appsv1.DeploymentList

	err := s.client.List(ctx, "/apis/apps/v1/deployments", "io.cilium/app=operator", &operators)
	if !slices.ContainsFunc(operators.Items, func(d appsv1.Deployment) bool {
		return d.Status.ReadyReplicas > 0
	}) {
		s.hasCRDs, s.operatorReadyAt = false, time.Time{}

		return err
	}

	if s.operatorReadyAt.IsZero() {
		s.operatorReadyAt = time.Now()
	}

	if time.Since(s.operatorReadyAt) < crdDelay {
		return nil
	}

	if !s.hasCRDs {
		if err := s.createCRDs(ctx); err != nil {
			return err
		}

		s.hasCRDs = true
	}

	var pools struct{ Items []pool }
	// Cilium's LB IPAM is inactive until a pool exists.
	err = s.client.List(ctx, "/apis/cilium.io/v2/ciliumloadbalancerippools", "", &pools)
	if err != nil || len(pools.Items) == 0 {
		return err
	}

	return s.assignIPs(ctx, services, pools.Items)
}

// assignIPs writes addresses from the pools to the status of Cilium's LoadBalancer Services.
func (s *serviceController) assignIPs(
	ctx context.Context, services []corev1.Service, pools []pool,
) (err error) {
	taken := []netip.Addr{}
	for _, service := range services {
		taken = append(taken, assignedIPs(&service)...)
	}

	for _, service := range services {
		class := service.Spec.LoadBalancerClass
		if service.Spec.Type != corev1.ServiceTypeLoadBalancer ||
			class != nil && !strings.HasPrefix(*class, "io.cilium/") {
			continue
		}

		wanted := chooseIPs(&service, pools, taken)
		taken = append(taken, wanted...)

		if slices.Equal(assignedIPs(&service), wanted) {
			continue
		}

		ingress := []corev1.LoadBalancerIngress{}
		for _, ip := range wanted {
			ingress = append(ingress, corev1.LoadBalancerIngress{IP: ip.String()})
		}

		path := "/api/v1/namespaces/" + service.Namespace + "/services/" + service.Name + "/status"
		status := map[string]any{"loadBalancer": map[string]any{"ingress": ingress}}
		err = errors.Join(
			err, s.client.Do(ctx, "PATCH", path, map[string]any{"status": status}, nil),
		)
	}

	return err
}

// ciliumCRDs lists Cilium 1.20's user-facing CRDs: kind, plural, scope and versions, with the
// storage version first. The lab creates them without schemas. The agents wait for the last CRD in
// this list: see kubelet/cilium.go.
const ciliumCRDs = `
CiliumBGPAdvertisement ciliumbgpadvertisements Cluster v2
CiliumBGPClusterConfig ciliumbgpclusterconfigs Cluster v2
CiliumBGPNodeConfigOverride ciliumbgpnodeconfigoverrides Cluster v2
CiliumBGPPeerConfig ciliumbgppeerconfigs Cluster v2
CiliumCIDRGroup ciliumcidrgroups Cluster v2
CiliumClusterwideEnvoyConfig ciliumclusterwideenvoyconfigs Cluster v2
CiliumClusterwideNetworkPolicy ciliumclusterwidenetworkpolicies Cluster v2
CiliumEgressGatewayPolicy ciliumegressgatewaypolicies Cluster v2
CiliumEnvoyConfig ciliumenvoyconfigs Namespaced v2
CiliumGatewayClassConfig ciliumgatewayclassconfigs Namespaced v2alpha1
CiliumL2AnnouncementPolicy ciliuml2announcementpolicies Cluster v2alpha1
CiliumLoadBalancerIPPool ciliumloadbalancerippools Cluster v2 v2alpha1
CiliumLocalRedirectPolicy ciliumlocalredirectpolicies Namespaced v2
CiliumNetworkPolicy ciliumnetworkpolicies Namespaced v2
CiliumNodeConfig ciliumnodeconfigs Namespaced v2
CiliumPodIPPool ciliumpodippools Cluster v2alpha1 v2`

func (s *serviceController) createCRDs(ctx context.Context) error {
	const path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"

	var failures []error

	for line := range strings.SplitSeq(strings.TrimSpace(ciliumCRDs), "\n") {
		words := strings.Fields(line)
		kind, plural, scope := words[0], words[1], words[2]
		versions := []any{}

		for i, name := range words[3:] {
			versions = append(versions, map[string]any{
				"name":         name,
				"served":       true,
				"storage":      i == 0,
				"subresources": map[string]any{"status": map[string]any{}},
				"schema": map[string]any{
					"openAPIV3Schema": map[string]any{
						"type": "object", "x-kubernetes-preserve-unknown-fields": true,
					},
				},
			})
		}

		err := s.client.Do(ctx, "POST", path, map[string]any{
			"metadata": map[string]any{"name": plural + ".cilium.io"},
			"spec": map[string]any{
				"group":    "cilium.io",
				"scope":    scope,
				"versions": versions,
				"names":    map[string]any{"kind": kind, "plural": plural},
			},
		}, nil)
		// A conflict means that the CRD already exists.
		if !controlplane.HasStatusCode(err, http.StatusConflict) {
			failures = append(failures, err)
		}
	}

	return errors.Join(failures...)
}

// pool is a CiliumLoadBalancerIPPool.
type pool struct {
	Spec struct {
		Blocks          []block
		ServiceSelector *metav1.LabelSelector
	}
}

// selects reports whether the pool applies to a Service. Cilium lets selectors match a Service's
// name and namespace as if they were labels.
func (p pool) selects(service *corev1.Service) bool {
	implicit := labels.Set{
		"io.kubernetes.service.namespace": service.Namespace,
		"io.kubernetes.service.name":      service.Name,
	}
	selector, err := metav1.LabelSelectorAsSelector(p.Spec.ServiceSelector)

	return p.Spec.ServiceSelector == nil ||
		err == nil && selector.Matches(labels.Merge(service.Labels, implicit))
}

// block is an address range, given either as CIDR or as Start and an optional, inclusive Stop.
type block struct{ CIDR, Start, Stop string }

func (b block) first() netip.Addr {
	if prefix, err := netip.ParsePrefix(b.CIDR); err == nil {
		return prefix.Masked().Addr()
	}

	start, _ := netip.ParseAddr(b.Start) // an invalid start gives an empty range

	return start
}

func (b block) contains(ip netip.Addr) bool {
	prefix, _ := netip.ParsePrefix(b.CIDR)
	stop, _ := netip.ParseAddr(cmp.Or(b.Stop, b.Start))

	return prefix.Contains(ip) ||
		b.CIDR == "" && b.first().IsValid() && b.first().Compare(ip) <= 0 && ip.Compare(stop) <= 0
}

// chooseIPs returns the available addresses among those that a Service requests. Without a request,
// the Service keeps its address or gets the first free one.
func chooseIPs(service *corev1.Service, pools []pool, taken []netip.Addr) (chosen []netip.Addr) {
	var blocks []block

	for _, p := range pools {
		if p.selects(service) {
			blocks = append(blocks, p.Spec.Blocks...)
		}
	}

	isFree := func(ip netip.Addr) bool {
		return !slices.Contains(taken, ip) || slices.Contains(assignedIPs(service), ip)
	}
	requested := strings.Join(
		[]string{
			service.Spec.LoadBalancerIP, service.Annotations["lbipam.cilium.io/ips"],
			service.Annotations["io.cilium/lb-ipam-ips"],
		},
		",",
	)

	if strings.Trim(requested, ",") == "" {
		current := assignedIPs(service)

		return firstMatch(blocks, func(ip netip.Addr) bool {
			return isFree(ip) && (len(current) == 0 || current[0] == ip)
		})
	}

	for text := range strings.SplitSeq(requested, ",") {
		ip, err := netip.ParseAddr(strings.TrimSpace(text))
		if err == nil && isFree(ip) &&
			slices.ContainsFunc(blocks, func(b block) bool { return b.contains(ip) }) {
			chosen = append(chosen, ip)
		}
	}

	return chosen
}

// firstMatch returns the first matching address as a list of one, or nil.
func firstMatch(blocks []block, matches func(netip.Addr) bool) []netip.Addr {
	for _, b := range blocks {
		for ip := b.first(); b.contains(ip); ip = ip.Next() {
			if matches(ip) {
				return []netip.Addr{ip}
			}
		}
	}

	return nil
}

func assignedIPs(service *corev1.Service) []netip.Addr {
	ips := []netip.Addr{}

	for _, ingress := range service.Status.LoadBalancer.Ingress {
		if ip, err := netip.ParseAddr(ingress.IP); err == nil {
			ips = append(ips, ip)
		}
	}

	return ips
}
