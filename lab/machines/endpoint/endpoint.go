// Package endpoint simulates the addresses in front of a cluster's API servers: Talos's virtual
// IPs, and the LoadBalancer Services that Cilium would announce.
package endpoint

import (
	"context"
	"errors"
	"log"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/kubelet"
)

// syncPeriod is how often routes are updated. Services are read half as often.
const syncPeriod = 500 * time.Millisecond

// Backend is a node to which the endpoint may forward connections.
type Backend struct {
	Address netip.Addr
	// Config is nil unless the node is configured and booted.
	Config config.Config
	// APIServing is true while the node's API server is healthy.
	APIServing bool
	// HasLink reports whether the node has a network link. If it is nil, the node has every link.
	HasLink func(name string) bool
	// NewClient returns an administrator's client for the node's cluster.
	NewClient func() (*controlplane.Client, error)
}

func (b Backend) apiServerAddress() netip.AddrPort {
	return netip.AddrPortFrom(b.Address, uint16(b.Config.K8sAPIServerConfig().APIPort()))
}

// routeTable maps a listening address to the addresses that it forwards to.
type routeTable map[netip.AddrPort][]netip.AddrPort

// Serve forwards connections to healthy API servers until ctx is canceled. It listens on Talos's
// virtual IPs and, while a CNI is ready, on the LoadBalancer Services that select API servers.
func Serve(ctx context.Context, backends func() []Backend) {
	proxies := map[netip.AddrPort]*proxy{}
	defer updateProxies(proxies, nil)

	controller := &serviceController{}
	lastError := ""

	for round := 0; controlplane.Sleep(ctx, syncPeriod); round++ {
		nodes := backends()
		serving := slices.DeleteFunc(slices.Clone(nodes), func(b Backend) bool {
			return !b.APIServing
		})

		if round%2 == 0 {
			if err := controller.sync(ctx, serving); err != nil && err.Error() != lastError {
				lastError = err.Error()
				log.Printf("syncing Services: %v", err)
			}
		}

		routes := apiServerRoutes(serving, controller.routes)
		for _, node := range nodes { // a node's own address needs no proxy
			maps.DeleteFunc(routes, func(address netip.AddrPort, _ []netip.AddrPort) bool {
				return address.Addr() == node.Address
			})
		}

		updateProxies(proxies, routes)
	}
}

// apiServerRoutes returns the virtual IPs and load balancers that lead to the serving nodes.
func apiServerRoutes(serving []Backend, loadBalancers routeTable) routeTable {
	routes := routeTable{}

	for _, node := range serving {
		server := node.apiServerAddress()
		for _, ip := range node.virtualIPs() {
			address := netip.AddrPortFrom(ip, server.Port())
			routes[address] = append(routes[address], server)
		}

		for address, endpoints := range loadBalancers {
			if slices.Contains(endpoints, server) {
				routes[address] = append(routes[address], server)
			}
		}
	}

	return routes
}

// updateProxies runs a proxy for each route, and stops the others.
func updateProxies(proxies map[netip.AddrPort]*proxy, routes routeTable) {
	for address := range routes {
		if proxies[address] == nil {
			proxies[address] = &proxy{address: address, open: map[net.Conn]netip.AddrPort{}}
		}
	}

	for address, p := range proxies {
		p.setServers(routes[address])
	}
}

// virtualIPs returns the loopback equivalents of the virtual IPs in the node's config. Talos starts
// none on a link that does not exist.
func (b Backend) virtualIPs() []netip.Addr {
	var ips []netip.Addr

	hasLink := func(name string) bool { return b.HasLink == nil || b.HasLink(name) }

	for _, document := range b.Config.NetworkVirtualIPConfigs() {
		if hasLink(document.Link()) {
			ips = append(ips, controlplane.ToLoopback(document.VIP()))
		}
	}

	for _, device := range b.Config.Machine().Network().Devices() {
		configs := []config.VIPConfig{device.VIPConfig()}
		for _, vlan := range device.Vlans() {
			configs = append(configs, vlan.VIPConfig())
		}

		for _, vip := range configs {
			if vip != nil && hasLink(device.Interface()) {
				ip, _ := netip.ParseAddr(vip.IP()) // already validated by Talos
				ips = append(ips, controlplane.ToLoopback(ip))
			}
		}
	}

	return ips
}

// serviceController tracks a cluster's LoadBalancer Services.
type serviceController struct {
	routes routeTable // empty unless a CNI is ready

	client          *controlplane.Client
	operatorReadyAt time.Time // zero while Cilium's operator is not ready
	hasCRDs         bool      // Cilium's CRDs were created since its operator became ready
}

// sync reads the Services from the cluster, updates s.routes and assigns missing addresses. Like
// Cilium, it keeps the routes while it cannot read them.
func (s *serviceController) sync(ctx context.Context, serving []Backend) (err error) {
	if len(serving) == 0 {
		s.routes = nil

		return nil
	}

	if s.client, err = serving[0].NewClient(); err != nil {
		return err
	}
	defer s.client.Close()

	var (
		daemonSets     appsv1.DaemonSetList
		services       corev1.ServiceList
		endpointSlices discoveryv1.EndpointSliceList
	)

	if err := errors.Join(
		s.client.List(ctx, "/apis/apps/v1/daemonsets", "", &daemonSets),
		s.client.List(ctx, "/api/v1/services", "", &services),
		s.client.List(ctx, "/apis/discovery.k8s.io/v1/endpointslices", "", &endpointSlices),
	); err != nil {
		return err
	}

	s.routes = nil
	if slices.ContainsFunc(daemonSets.Items, func(d appsv1.DaemonSet) bool {
		return kubelet.IsCNI(&d.Spec.Template.Spec) && d.Status.NumberReady > 0
	}) {
		s.routes = serviceRoutes(services.Items, endpointSlices.Items)
	}

	return s.simulateCiliumOperator(ctx, services.Items)
}

// serviceRoutes maps each LoadBalancer Service's addresses to its ready endpoints.
func serviceRoutes(
	services []corev1.Service, endpointSlices []discoveryv1.EndpointSlice,
) routeTable {
	found := routeTable{}

	for _, service := range services {
		if service.Spec.Type != corev1.ServiceTypeLoadBalancer {
			continue
		}

		for _, slice := range endpointSlices {
			if slice.Namespace != service.Namespace ||
				slice.Labels[discoveryv1.LabelServiceName] != service.Name {
				continue
			}

			for _, port := range service.Spec.Ports {
				for _, ip := range assignedIPs(&service) {
					address := netip.AddrPortFrom(controlplane.ToLoopback(ip), uint16(port.Port))
					found[address] = append(found[address], readyEndpoints(slice, port.Name)...)
				}
			}
		}
	}

	return found
}

func readyEndpoints(slice discoveryv1.EndpointSlice, portName string) []netip.AddrPort {
	var ready []netip.AddrPort

	for _, pod := range slice.Endpoints {
		ip, err := netip.ParseAddr(pod.Addresses[0])
		for _, port := range slice.Ports {
			if err == nil && port.Port != nil && (port.Name == nil || *port.Name == portName) &&
				(pod.Conditions.Ready == nil || *pod.Conditions.Ready) {
				ready = append(
					ready, netip.AddrPortFrom(controlplane.ToLoopback(ip), uint16(*port.Port)),
				)
			}
		}
	}

	return ready
}
