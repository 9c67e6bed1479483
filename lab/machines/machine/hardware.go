package machine

import (
	"cmp"
	_ "embed"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/siderolabs/talos/pkg/machinery/nethelpers"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
	"github.com/siderolabs/talos/pkg/machinery/resources/hardware"
	"github.com/siderolabs/talos/pkg/machinery/resources/network"
	"go.yaml.in/yaml/v4"
)

//go:embed hardware.yaml
var hardwareFile []byte

// Hardware is what a machine is made of.
type Hardware struct {
	// Installed is the disk that a Talos image was written to before the machine was first switched on.
	Installed string `yaml:"installed"`
	// Schematic is that of the image it boots first; plain Talos where there is none.
	Schematic string `yaml:"schematic"`
	// Resources are specs by type and ID.
	Resources map[string]map[string]yaml.Node `yaml:"resources"`
}

// HardwareNamed is one of hardware.yaml; the plain one without a name.
func HardwareNamed(name string) (Hardware, error) {
	var all map[string]Hardware
	if err := yaml.Unmarshal(hardwareFile, &all); err != nil {
		return Hardware{}, err
	}

	found, ok := all[cmp.Or(name, "plain")]
	if !ok {
		return found, fmt.Errorf("no hardware is called %q: there are %s", name, strings.Join(slices.Sorted(maps.Keys(all)), ", "))
	}

	return found, nil
}

var newResource = map[string]func(id string) resource.Resource{
	"disks":             func(id string) resource.Resource { return block.NewDisk(block.NamespaceName, id) },
	"discoveredvolumes": func(id string) resource.Resource { return block.NewDiscoveredVolume(block.NamespaceName, id) },
	"links":             func(id string) resource.Resource { return network.NewLinkStatus(network.NamespaceName, id) },
	"memorymodules":     func(id string) resource.Resource { return hardware.NewMemoryModuleInfo(id) },
	"pcidevices":        func(id string) resource.Resource { return hardware.NewPCIDeviceInfo(id) },
	"processors":        func(id string) resource.Resource { return hardware.NewProcessorInfo(id) },
	"systeminformation": func(id string) resource.Resource { return hardware.NewSystemInformation(id) },
}

// specs are the hardware's resources of one type.
func (h Hardware) specs(ofType string) ([]resource.Resource, error) {
	var all []resource.Resource

	for id, spec := range h.Resources[ofType] {
		made := newResource[ofType](id)
		if err := spec.Decode(made.Spec()); err != nil {
			return nil, fmt.Errorf("hardware.yaml: %s %s: %w", ofType, id, err)
		}

		all = append(all, made)
	}

	return all, nil
}

// unpack writes Talos to the disk of a new machine that comes with it.
func (m *Machine) unpack() error {
	if _, err := os.Stat(m.disk.dir); err == nil || m.made.Installed == "" {
		return nil
	}

	return m.disk.setInstallation(installation{Device: m.made.Installed, Active: &m.medium})
}

// describeHardware puts what the machine is made of, but for volumes, which describeDisk puts beside Talos's own.
func (b *boot) describeHardware() error {
	for ofType := range b.made.Resources {
		found, err := b.made.specs(ofType)
		if err != nil {
			return err
		}

		if ofType == "discoveredvolumes" {
			continue
		}

		if card, ok := found[0].(*network.LinkStatus); ok && b.Hardware == "" { // no two plain machines have the same
			address := b.Address.As4()
			card.TypedSpec().HardwareAddr = append(nethelpers.HardwareAddr{2, 0}, address[:]...)
			card.TypedSpec().PermanentAddr = card.TypedSpec().HardwareAddr
		}

		if err := b.putAll(*found[0].Metadata(), found); err != nil {
			return err
		}

		if ofType == "links" {
			if err := b.describeLease(found[0].Metadata().ID()); err != nil {
				return err
			}
		}
	}

	return b.describeSelected()
}

// describeLease publishes what DHCP would provide: an address, and a router that also serves DNS.
func (b *boot) describeLease(link string) error {
	prefix := netip.PrefixFrom(b.Address, 24)
	router := prefix.Masked().Addr().Next()

	address := network.NewAddressStatus(network.NamespaceName, link+"/"+b.Address.String())
	address.TypedSpec().Address, address.TypedSpec().LinkName = prefix, link

	route := network.NewRouteStatus(network.NamespaceName, "default")
	*route.TypedSpec() = network.RouteStatusSpec{
		Family: nethelpers.FamilyInet4, Table: nethelpers.TableMain, Gateway: router, OutLinkName: link,
	}

	resolvers := network.NewResolverStatus(network.NamespaceName, network.ResolverID)
	resolvers.TypedSpec().DNSServers = []netip.Addr{router}

	for _, status := range []resource.Resource{address, route, resolvers} {
		if _, err := b.put(status); err != nil {
			return err
		}
	}

	return nil
}

// describeSelected puts the disk that the machine's config will ask for by its name.
func (b *boot) describeSelected() error {
	disk := block.NewDisk(block.NamespaceName, "sdb")
	spec := disk.TypedSpec()
	spec.DevPath, spec.Transport = "/dev/sdb", "sata"
	spec.Serial, spec.WWID, spec.BusPath, spec.Model, spec.UUID = b.Disk["serial"], b.Disk["wwid"], cmp.Or(b.Disk["bus_path"], b.Disk["busPath"]), b.Disk["model"], b.Disk["uuid"]
	spec.SetSize(64 << 30)

	if b.Hardware != "" || spec.Serial+spec.WWID+spec.BusPath+spec.Model+spec.UUID == "" {
		return nil
	}

	_, err := b.put(disk)

	return err
}
