package machine

// This file simulates what a config can name and Talos accepts, although it is not there: a server,
// a container runtime, a link or a device. Nothing fails until it is used.

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	timeapi "github.com/siderolabs/talos/pkg/machinery/api/time"
	"github.com/siderolabs/talos/pkg/machinery/config/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/extensions"
	"github.com/siderolabs/talos/pkg/machinery/resources/network"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"phoebe.dev/lab/machines/controlplane"
)

// deadServers holds the addresses at which nothing answers. It is reserved for documentation.
var deadServers = netip.MustParsePrefix("203.0.113.0/24")

// reach fails if a server's address is dead, or if it has a name and all nameservers are dead.
func (t *runningTalos) reach(host string) error {
	if address, err := netip.ParseAddr(host); err == nil {
		if deadServers.Contains(address) {
			return fmt.Errorf("dial %s: i/o timeout", host)
		}

		return nil
	}

	cfg := t.config()
	if cfg == nil || cfg.NetworkResolverConfig() == nil {
		return nil
	}

	resolvers := cfg.NetworkResolverConfig().Resolvers()
	if len(resolvers) == 0 || slices.ContainsFunc(resolvers, func(r config.NetworkResolver) bool {
		return !deadServers.Contains(r.Addr)
	}) {
		return nil
	}

	return fmt.Errorf("lookup %s on 127.0.0.53:53: server misbehaving", host)
}

// reachRegistry fails if the node cannot ask an image's registry about it.
func (t *runningTalos) reachRegistry(image string) error {
	if t.hasFault(faultRefusePull) {
		return errors.New("the registry refused the request")
	}

	host, _, _ := strings.Cut(image, "/")

	return t.reach(host)
}

func (t *runningTalos) hasExtension(name string) bool {
	return slices.ContainsFunc(
		t.lab.options.Factory.Extensions(t.build.Schematic, t.build.Version),
		func(extension extensions.Metadata) bool { return extension.Name == name },
	)
}

var defaultRuntimeBinary = regexp.MustCompile(
	`runtimes\.runc\.options\][^\[]*BinaryName *= *"(.+)"`,
)

// createSandbox fails if the default runtime's binary is neither runc nor that of an extension.
func (t *runningTalos) createSandbox() error {
	for _, customization := range t.config().CRICustomizationConfigs() {
		match := defaultRuntimeBinary.FindStringSubmatch(customization.Content())
		if match != nil && path.Base(match[1]) != "runc" && !t.hasExtension(path.Base(match[1])) {
			return fmt.Errorf("failed to create shim task: OCI runtime create failed: "+
				"fork/exec %s: no such file or directory", match[1])
		}
	}

	return nil
}

// hasLink reports whether the machine has a link, or its config creates it. The default model
// stands for any machine, and so has every link.
func (t *runningTalos) hasLink(name string) bool {
	if _, found := t.hardware.Resources["links"][name]; found || t.hasDefaultHardware() {
		return true
	}

	cfg := t.config()

	return slices.ContainsFunc(
		cfg.NetworkLinkAliasConfigs(),
		func(a config.NetworkLinkAliasConfig) bool { return a.IsPatternAlias() || a.Name() == name },
	) || slices.ContainsFunc(
		cfg.NetworkCommonLinkConfigs(),
		func(link config.NetworkCommonLinkConfig) bool {
			_, isPhysical := link.(config.NetworkPhysicalLinkConfig)

			return link.Name() == name && !isPhysical
		},
	) || slices.ContainsFunc(cfg.Machine().Network().Devices(), func(d config.Device) bool {
		return d.Interface() == name &&
			(d.Selector() != nil || d.Bond() != nil || d.Bridge() != nil || d.Dummy())
	})
}

// waitingExtensions lists the services that wait for a device. They keep the node from booting.
func (t *runningTalos) waitingExtensions() []controlplane.Status {
	if !t.bootedWithFault(faultNoGuestChannel) || !t.hasExtension("qemu-guest-agent") {
		return nil
	}

	return []controlplane.Status{{
		Name: "ext-qemu-guest-agent", State: controlplane.Waiting,
		Message: `Waiting for file "/dev/virtio-ports/org.qemu.guest_agent.0" to exist`,
	}}
}

func timeServersOf(cfg config.Config) []string {
	if cfg != nil && cfg.NetworkTimeSyncConfig() != nil {
		if servers := cfg.NetworkTimeSyncConfig().Servers(); len(servers) > 0 {
			return servers
		}
	}

	return []string{constants.DefaultNTPServer}
}

func timeServerStatus(cfg config.Config) *network.TimeServerStatus {
	status := network.NewTimeServerStatus(network.NamespaceName, network.TimeServerID)
	status.TypedSpec().NTPServers = timeServersOf(cfg)

	return status
}

// timeService serves `talosctl time`.
type timeService struct {
	timeapi.UnimplementedTimeServiceServer
	*runningTalos
}

// Time queries only the first server, as Talos does.
func (s timeService) Time(ctx context.Context, _ *emptypb.Empty) (*timeapi.TimeResponse, error) {
	return s.TimeCheck(ctx, &timeapi.TimeRequest{Server: timeServersOf(s.config())[0]})
}

// TimeCheck queries a server.
func (s timeService) TimeCheck(
	_ context.Context, request *timeapi.TimeRequest,
) (*timeapi.TimeResponse, error) {
	if err := s.reach(request.Server); err != nil {
		return nil, fmt.Errorf("error querying NTP server %q: %w", request.Server, err)
	}

	return &timeapi.TimeResponse{Messages: []*timeapi.Time{{
		Server: request.Server, Localtime: timestamppb.Now(), Remotetime: timestamppb.Now(),
	}}}, nil
}
