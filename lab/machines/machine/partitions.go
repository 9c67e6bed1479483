package machine

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
)

// partition is a partition of the system disk.
type partition struct {
	name              string // the device name, such as "sda3"
	label, filesystem string
}

// partitionLayout lists the partitions that Talos creates, in order.
var partitionLayout = []partition{
	{label: constants.EFIPartitionLabel, filesystem: "vfat"},
	{label: constants.BIOSGrubPartitionLabel},
	{label: constants.BootPartitionLabel, filesystem: "xfs"},
	{label: constants.MetaPartitionLabel, filesystem: "talosmeta"},
	{label: constants.StatePartitionLabel, filesystem: "xfs"},
	{label: constants.EphemeralPartitionLabel, filesystem: "xfs"},
}

// publishVolumes publishes the system disk, the discovered volumes and the volume statuses.
func (b *boot) publishVolumes() error {
	installed, err := b.disk.installation()
	if err != nil {
		return err
	}

	discovered, err := b.hardware.specs("discoveredvolumes") // from the hardware model
	if err != nil {
		return err
	}

	discovered = slices.DeleteFunc(discovered, func(r resource.Resource) bool {
		return b.lostDisk != "" && strings.HasPrefix(r.Metadata().ID(), b.lostDisk)
	})

	var systemDisks []resource.Resource

	if installed.Device != "" {
		disk := block.NewSystemDisk(block.NamespaceName, block.SystemDiskID)
		disk.TypedSpec().DiskID, disk.TypedSpec().DevPath = filepath.Base(b.device), b.device
		systemDisks = append(systemDisks, disk)
		discovered = append(discovered, b.discoveredPartitions(installed)...)
	}

	statuses := append(b.systemVolumeStatuses(), b.declaredVolumes()...)

	return errors.Join(
		b.replaceAll(block.NewSystemDisk(block.NamespaceName, "").Metadata(), systemDisks),
		b.replaceAll(block.NewVolumeStatus(block.NamespaceName, "").Metadata(), statuses),
		b.replaceAll(block.NewDiscoveredVolume(block.NamespaceName, "").Metadata(), discovered),
	)
}

// systemPartitions returns the system disk's partitions. STATE and EPHEMERAL may be missing.
func (b *boot) systemPartitions() (all []partition) {
	if b.device == "" {
		return nil
	}

	prefix := filepath.Base(b.device)
	if strings.ContainsAny(prefix[len(prefix)-1:], "0123456789") {
		prefix += "p" // nvme0n1p1, but sda1
	}

	for i, p := range partitionLayout {
		folder, isData := b.disk.partitions()[p.label]
		if _, err := os.Stat(folder); isData && err != nil {
			continue
		}

		p.name = prefix + strconv.Itoa(i+1)
		all = append(all, p)
	}

	return all
}

func (b *boot) discoveredPartitions(installed installation) (all []resource.Resource) {
	for _, p := range b.systemPartitions() {
		volume := block.NewDiscoveredVolume(block.NamespaceName, p.name)
		spec := volume.TypedSpec()
		spec.DevPath, spec.Type = "/dev/"+p.name, "partition"
		spec.Parent, spec.ParentDevPath = filepath.Base(b.device), b.device
		spec.PartitionLabel, spec.Name = p.label, p.filesystem

		// An interrupted installation leaves BOOT and META unformatted.
		if installed.Active == nil &&
			(p.label == constants.BootPartitionLabel || p.label == constants.MetaPartitionLabel) {
			spec.Name = ""
		}

		all = append(all, volume)
	}

	return all
}

// systemVolumeStatuses returns META and, on a configured node, STATE and EPHEMERAL. As in Talos,
// META reflects the disk at boot, even if it has been wiped since.
func (b *boot) systemVolumeStatuses() (all []resource.Resource) {
	if b.device == "" {
		missing := block.NewVolumeStatus(block.NamespaceName, constants.MetaPartitionLabel)
		missing.TypedSpec().Phase = block.VolumePhaseMissing

		return []resource.Resource{missing}
	}

	for _, p := range b.systemPartitions() {
		_, isData := b.disk.partitions()[p.label]
		if isData && b.config() != nil || p.label == constants.MetaPartitionLabel {
			volume := readyVolume(p.label)
			volume.TypedSpec().Location = "/dev/" + p.name
			volume.TypedSpec().ParentLocation = b.device
			all = append(all, volume)
		}
	}

	return all
}
