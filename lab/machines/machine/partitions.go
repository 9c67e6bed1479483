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
func (t *runningTalos) publishVolumes() error {
	installed, err := t.disk.installation()
	if err != nil {
		return err
	}

	discovered, err := t.hardware.specs("discoveredvolumes") // from the hardware model
	if err != nil {
		return err
	}

	discovered = slices.DeleteFunc(discovered, func(r resource.Resource) bool {
		return t.lostDisk != "" && strings.HasPrefix(r.Metadata().ID(), t.lostDisk)
	})

	var systemDisks []resource.Resource

	if installed.Device != "" {
		disk := block.NewSystemDisk(block.NamespaceName, block.SystemDiskID)
		disk.TypedSpec().DiskID = filepath.Base(t.systemDiskPath)
		disk.TypedSpec().DevPath = t.systemDiskPath
		systemDisks = append(systemDisks, disk)
		discovered = append(discovered, t.discoveredPartitions(installed)...)
	}

	statuses := append(t.systemVolumeStatuses(), t.configuredVolumeStatuses()...)

	return errors.Join(
		t.replaceResources(block.NewSystemDisk(block.NamespaceName, "").Metadata(), systemDisks),
		t.replaceResources(block.NewVolumeStatus(block.NamespaceName, "").Metadata(), statuses),
		t.replaceResources(
			block.NewDiscoveredVolume(block.NamespaceName, "").Metadata(), discovered,
		),
	)
}

// systemPartitions returns the system disk's partitions. STATE and EPHEMERAL may be missing.
func (t *runningTalos) systemPartitions() (all []partition) {
	if t.systemDiskPath == "" {
		return nil
	}

	prefix := filepath.Base(t.systemDiskPath)
	if strings.ContainsAny(prefix[len(prefix)-1:], "0123456789") {
		prefix += "p" // nvme0n1p1, but sda1
	}

	for i, p := range partitionLayout {
		folder, isStateOrEphemeral := t.disk.partitions()[p.label]
		if _, err := os.Stat(folder); isStateOrEphemeral && err != nil {
			continue
		}

		p.name = prefix + strconv.Itoa(i+1)
		all = append(all, p)
	}

	return all
}

func (t *runningTalos) discoveredPartitions(installed installation) (all []resource.Resource) {
	for _, p := range t.systemPartitions() {
		volume := block.NewDiscoveredVolume(block.NamespaceName, p.name)
		spec := volume.TypedSpec()
		spec.DevPath, spec.Type = "/dev/"+p.name, "partition"
		spec.Parent, spec.ParentDevPath = filepath.Base(t.systemDiskPath), t.systemDiskPath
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
func (t *runningTalos) systemVolumeStatuses() (all []resource.Resource) {
	if t.systemDiskPath == "" {
		missing := block.NewVolumeStatus(block.NamespaceName, constants.MetaPartitionLabel)
		missing.TypedSpec().Phase = block.VolumePhaseMissing

		return []resource.Resource{missing}
	}

	for _, p := range t.systemPartitions() {
		_, isStateOrEphemeral := t.disk.partitions()[p.label]
		if isStateOrEphemeral && t.config() != nil || p.label == constants.MetaPartitionLabel {
			volume := readyVolume(p.label)
			volume.TypedSpec().Location = "/dev/" + p.name
			volume.TypedSpec().ParentLocation = t.systemDiskPath
			if p.label == constants.EphemeralPartitionLabel {
				volume.TypedSpec().MountSpec.TargetPath = constants.EphemeralMountPoint
			}

			all = append(all, volume)
		}
	}

	return all
}

// unmount makes every later writeToDisk of this boot fail. The API and the status loop outlive a
// reset's wipe, and must not bring back what it has erased.
func (t *runningTalos) unmount() {
	t.mountMutex.Lock()
	defer t.mountMutex.Unlock()

	t.isUnmounted = true
}

// writeToDisk runs a write that may coincide with a reset.
func (t *runningTalos) writeToDisk(write func() error) error {
	t.mountMutex.Lock()
	defer t.mountMutex.Unlock()

	if t.isUnmounted {
		return errors.New("the system volumes are unmounted")
	}

	return write()
}
