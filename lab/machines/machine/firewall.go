package machine

import (
	"io"
	"net"
	"net/netip"
	"slices"

	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/nethelpers"

	"phoebe.dev/lab/machines/controlplane"
)

// firewallAllows reports whether source may open a connection to the Talos API, given the config's
// ingress firewall and whether a test has injected connection timeouts (faultHang).
func (b *boot) firewallAllows(source netip.Addr) bool {
	if b.hasFault(faultHang) {
		return false
	}

	cfg := b.config()
	if cfg == nil {
		return true
	}

	hasPort := func(ports [2]uint16) bool {
		return ports[0] <= constants.ApidPort && constants.ApidPort <= ports[1]
	}
	hasSource := func(subnet netip.Prefix) bool {
		return netip.PrefixFrom(controlplane.ToLoopback(subnet.Addr()), subnet.Bits()).Contains(
			source,
		)
	}
	blocks := cfg.NetworkRules().DefaultAction() == nethelpers.DefaultActionBlock

	for _, rule := range cfg.NetworkRules().Rules() {
		if rule.Protocol() != nethelpers.ProtocolTCP ||
			!slices.ContainsFunc(rule.PortRanges(), hasPort) {
			continue
		}

		// Under "block" a rule accepts its sources. Under "accept" it drops all other sources.
		listed := slices.ContainsFunc(rule.Subnets(), hasSource) &&
			!slices.ContainsFunc(rule.ExceptSubnets(), hasSource)
		if listed == blocks {
			return listed
		}
	}

	return !blocks
}

// firewall filters new connections. Established ones stay, as with connection tracking.
type firewall struct {
	net.Listener

	node *boot
}

// Accept treats every client as part of the node's subnet, because all come from 127.0.0.1.
func (f firewall) Accept() (net.Conn, error) {
	for {
		connection, err := f.Listener.Accept()
		if err != nil || f.node.firewallAllows(f.node.Address) {
			return connection, err
		}

		// Talos drops packets, so the client times out instead of being refused.
		go func() {
			defer connection.Close()

			_, _ = io.Copy(io.Discard, connection)
		}()
	}
}
