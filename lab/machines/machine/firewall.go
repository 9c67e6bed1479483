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
// ingress firewall and whether a test has injected connection timeouts (faultAPIHangs).
func (t *runningTalos) firewallAllows(source netip.Addr) bool {
	if t.hasFault(faultAPIHangs) {
		return false
	}

	cfg := t.config()
	if cfg == nil {
		return true
	}

	hasPort := func(ports [2]uint16) bool {
		return ports[0] <= constants.ApidPort && constants.ApidPort <= ports[1]
	}
	// Simulated machines use loopback addresses, so 10.60.0.0/24 in a rule means 127.60.0.0/24.
	hasSource := func(subnet netip.Prefix) bool {
		return netip.PrefixFrom(controlplane.ToLoopback(subnet.Addr()), subnet.Bits()).Contains(
			source,
		)
	}
	blocksByDefault := cfg.NetworkRules().DefaultAction() == nethelpers.DefaultActionBlock

	for _, rule := range cfg.NetworkRules().Rules() {
		if rule.Protocol() != nethelpers.ProtocolTCP ||
			!slices.ContainsFunc(rule.PortRanges(), hasPort) {
			continue
		}

		// If the default action is block, a rule admits the sources that it lists. If it is
		// accept, a rule drops the sources that it does not list.
		listed := slices.ContainsFunc(rule.Subnets(), hasSource) &&
			!slices.ContainsFunc(rule.ExceptSubnets(), hasSource)
		if listed == blocksByDefault {
			return listed
		}
	}

	return !blocksByDefault
}

// firewall filters new connections. Established ones stay open, as with connection tracking.
type firewall struct {
	net.Listener

	node *runningTalos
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
