package machine

import (
	"cmp"
	_ "embed"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path"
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

// Hardware is a machine model from hardware.yaml.
type Hardware struct {
	// Installed is the path of the disk on which Talos is preinstalled, if any.
	Installed string `yaml:"installed"`
	// Schematic is the YAML schematic of the boot media. Empty means no customization.
	Schematic string `yaml:"schematic"`
	// Resources holds the specs of Talos resources, by type and ID.
	Resources map[string]map[string]yaml.Node `yaml:"resources"`
}

// LoadHardware returns a model from hardware.yaml. An empty name selects the default, "plain".
func LoadHardware(name string) (Hardware, error) {
	var all map[string]Hardware
	if err := yaml.Unmarshal(hardwareFile, &all); err != nil {
		return Hardware{}, err
	}

	found, ok := all[cmp.Or(name, "plain")]
	if !ok {
		return found, fmt.Errorf(
			"unknown hardware model %q: choose one of %s", name,
			strings.Join(slices.Sorted(maps.Keys(all)), ", "),
		)
	}

	return found, nil
}

// newResource has a constructor for each resource type in hardware.yaml.
var newResource = map[string]func(id string) resource.Resource{
	"disks": func(id string) resource.Resource {
		return block.NewDisk(block.NamespaceName, id)
	},
	"discoveredvolumes": func(id string) resource.Resource {
		return block.NewDiscoveredVolume(block.NamespaceName, id)
	},
	"links": func(id string) resource.Resource {
		return network.NewLinkStatus(network.NamespaceName, id)
	},
	"memorymodules": func(id string) resource.Resource {
		return hardware.NewMemoryModuleInfo(id)
	},
	"pcidevices": func(id string) resource.Resource { return hardware.NewPCIDeviceInfo(id) },
	"processors": func(id string) resource.Resource { return hardware.NewProcessorInfo(id) },
	"systeminformation": func(id string) resource.Resource {
		return hardware.NewSystemInformation(id)
	},
}

// specs decodes the model's resources of one type.
func (h Hardware) specs(resourceType string) ([]resource.Resource, error) {
	var all []resource.Resource

	for id, spec := range h.Resources[resourceType] {
		decoded := newResource[resourceType](id)
		if err := spec.Decode(decoded.Spec()); err != nil {
			return nil, fmt.Errorf("hardware.yaml: %s %s: %w", resourceType, id, err)
		}

		all = append(all, decoded)
	}

	return all, nil
}

// layout returns what is on the model's disks before the machine has run.
func (h Hardware) layout() (l layout, err error) {
	volumes, err := h.specs("discoveredvolumes")
	for _, volume := range volumes {
		spec := *volume.(*block.DiscoveredVolume).TypedSpec()
		spec.DevPath = "/dev/" + volume.Metadata().ID()

		if spec.Parent != "" {
			spec.ParentDevPath = "/dev/" + spec.Parent
		}

		l = append(l, &region{DiscoveredVolumeSpec: spec})
	}

	return l, err
}

// hasDefaultHardware reports whether the machine's options name no hardware model.
func (m *Machine) hasDefaultHardware() bool { return m.Options.Hardware == "" }

// preinstall writes Talos to a new machine's disk, if its model comes with Talos installed.
func (m *Machine) preinstall() error {
	if _, err := os.Stat(m.disk.dir); err == nil || m.hardware.Installed == "" {
		return nil
	}

	return m.disk.setInstallation(installation{Device: m.hardware.Installed, Active: &m.bootMedia})
}

// publishHardware publishes the model's resources. Its volumes are left to publishVolumes, because
// Talos changes them.
func (t *runningTalos) publishHardware() error {
	for resourceType := range t.hardware.Resources {
		found, err := t.hardware.specs(resourceType)
		if err != nil {
			return err
		}

		if resourceType == "discoveredvolumes" {
			continue
		}

		// Give each machine of the default model a unique MAC address.
		if link, ok := found[0].(*network.LinkStatus); ok && t.hasDefaultHardware() {
			address := t.Address.As4()
			link.TypedSpec().HardwareAddr = append(nethelpers.HardwareAddr{2, 0}, address[:]...)
			link.TypedSpec().PermanentAddr = link.TypedSpec().HardwareAddr
		}

		if err := t.replaceResources(*found[0].Metadata(), found); err != nil {
			return err
		}

		if resourceType == "links" {
			if err := t.publishDHCPLease(found[0].Metadata().ID()); err != nil {
				return err
			}
		}
	}

	return t.publishSelectedDisk()
}

// publishDHCPLease publishes what DHCP would provide: an address, and a router that serves DNS.
func (t *runningTalos) publishDHCPLease(link string) error {
	prefix := netip.PrefixFrom(t.Address, 24)
	router := prefix.Masked().Addr().Next()

	address := network.NewAddressStatus(network.NamespaceName, link+"/"+t.Address.String())
	address.TypedSpec().Address, address.TypedSpec().LinkName = prefix, link

	route := network.NewRouteStatus(network.NamespaceName, "default")
	*route.TypedSpec() = network.RouteStatusSpec{
		Family:      nethelpers.FamilyInet4,
		Table:       nethelpers.TableMain,
		Gateway:     router,
		OutLinkName: link,
	}

	resolvers := network.NewResolverStatus(network.NamespaceName, network.ResolverID)
	resolvers.TypedSpec().DNSServers = []netip.Addr{router}

	for _, status := range []resource.Resource{address, route, resolvers} {
		if _, err := t.publish(status); err != nil {
			return err
		}
	}

	return nil
}

// publishSelectedDisk gives the default model a disk that matches the node's install disk selector.
func (t *runningTalos) publishSelectedDisk() error {
	selector := t.Options.Disk
	disk := block.NewDisk(block.NamespaceName, "sdb")
	spec := disk.TypedSpec()
	spec.DevPath, spec.Transport = "/dev/sdb", "sata"
	spec.Serial = selector["serial"]
	spec.WWID = selector["wwid"]
	spec.BusPath = cmp.Or(selector["bus_path"], selector["busPath"])
	spec.Model = selector["model"]
	spec.UUID = selector["uuid"]
	spec.SetSize(64 << 30)

	device := selector["dev_path"]
	if strings.HasPrefix(device, "/dev/disk/") {
		spec.Symlinks = []string{device}
	} else if device != "" {
		*disk.Metadata() = *block.NewDisk(block.NamespaceName, path.Base(device)).Metadata()
		spec.DevPath = device
	}

	isDefaultDisk := slices.ContainsFunc(t.defaultDisks(), func(other resource.Resource) bool {
		return other.Metadata().ID() == disk.Metadata().ID()
	})
	properties := device + spec.Serial + spec.WWID + spec.BusPath + spec.Model + spec.UUID

	if !t.hasDefaultHardware() || isDefaultDisk || properties == "" {
		return nil
	}

	_, err := t.publish(disk)

	return err
}
