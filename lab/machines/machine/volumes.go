package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/cosi-project/runtime/pkg/safe"
	"github.com/google/uuid"
	blockpb "github.com/siderolabs/talos/pkg/machinery/api/resource/definitions/block"
	"github.com/siderolabs/talos/pkg/machinery/cel/celenv"
	"github.com/siderolabs/talos/pkg/machinery/config/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/proto"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
)

// volumeManager finds, creates and formats volumes, with the rules and the errors of Talos's
// controllers/block/internal/volumes. It grows no partition, and checks no encryption key.
type volumeManager struct {
	*runningTalos

	layout layout
	disks  []*blockpb.DiskSpec
}

func (t *runningTalos) newVolumeManager(installed installation) (*volumeManager, error) {
	l, err := t.loadLayout(installed)
	disks, listErr := safe.StateListAll[*block.Disk](context.Background(), t.state)

	if err = errors.Join(err, listErr); err != nil {
		return nil, err
	}

	m := &volumeManager{runningTalos: t, layout: l}

	for disk := range disks.All() {
		spec := &blockpb.DiskSpec{}
		if err := proto.ResourceSpecToProto(disk, spec); err != nil {
			return nil, err
		}

		m.disks = append(m.disks, spec)
		m.layout.wholeDisk(spec.GetDevPath()).Size = spec.GetSize()
	}

	return m, nil
}

// diskOf returns the disk that a region is on, or nil if the machine has lost that disk.
func (m *volumeManager) diskOf(r *region) *blockpb.DiskSpec {
	for _, disk := range m.disks {
		if disk.GetDevPath() == r.disk() {
			return disk
		}
	}

	return nil
}

// attached returns the regions that Talos can see.
func (m *volumeManager) attached() layout {
	isLost := func(r *region) bool { return m.diskOf(r) == nil }

	return slices.DeleteFunc(slices.Clone(m.layout), isLost)
}

// statuses returns the status of META and, on a configured node, of the config's volumes.
func (m *volumeManager) statuses() []resource.Resource {
	wanted := []volumeConfig{
		{id: constants.MetaPartitionLabel, volumeType: block.VolumeTypePartition},
	}

	if cfg := m.config(); cfg != nil && m.systemDiskPath != "" {
		wanted = append(wanted, m.volumeConfigs(cfg)...)
	}

	all := make([]resource.Resource, len(wanted))
	for i, v := range wanted {
		all[i] = m.status(v)
	}

	return all
}

// status sets up a volume. As in Talos, a ready volume is left alone until the next boot, even if
// its config has changed or its disk has been wiped.
func (m *volumeManager) status(v volumeConfig) *block.VolumeStatus {
	current, err := safe.StateGetByID[*block.VolumeStatus](context.Background(), m.state, v.id)
	if err == nil && current.TypedSpec().Phase == block.VolumePhaseReady {
		return current
	}

	status := block.NewVolumeStatus(block.NamespaceName, v.id)
	spec := status.TypedSpec()
	spec.Type, spec.Phase = v.volumeType, block.VolumePhaseReady

	if err == nil {
		spec.Type = current.TypedSpec().Type // Talos sets the type only when it creates the status
	}

	if v.volumeType == block.VolumeTypeDirectory {
		return status
	}

	if v.id == constants.EphemeralPartitionLabel {
		spec.MountSpec.TargetPath = constants.EphemeralMountPoint
	}

	found, err := m.locate(v)
	if found == nil && err == nil && !v.selector.IsZero() {
		found, err = m.createPartition(v)
	}

	if m.standsInFor(v, err) {
		return status
	}

	if found != nil {
		spec.Location, spec.ParentLocation = found.DevPath, found.ParentDevPath
		spec.PartitionIndex, spec.PartitionUUID = int(found.PartitionIndex), found.PartitionUUID
		spec.SetSize(found.Size)
		err = format(found, v, spec)
	}

	if err != nil {
		spec.Phase, spec.ErrorMessage = block.VolumePhaseFailed, err.Error()
	} else if found == nil {
		spec.Phase = block.VolumePhaseMissing
	}

	return status
}

var errNoDisk = errors.New("no disks matched selector for volume")

// standsInFor reports whether a volume counts as ready although it selects no disk. A machine
// without a model stands for any hardware, so it has the data disks of a user's stack. Tests put
// "no_such" into a selector to make it fail.
func (m *volumeManager) standsInFor(v volumeConfig, err error) bool {
	return errors.Is(err, errNoDisk) && m.hasDefaultHardware() &&
		!strings.Contains(v.selector.String(), "no_such")
}

// locate returns the region that already holds a volume, or nil.
func (m *volumeManager) locate(v volumeConfig) (*region, error) {
	switch {
	case !v.existing.IsZero():
		return m.locateExisting(v)
	case v.volumeType == block.VolumeTypeDisk:
		disks, err := m.selectDisks(v)
		if err != nil {
			return nil, err
		}

		if len(disks) > 1 {
			return nil, fmt.Errorf(
				"multiple disks matched locator for disk volume; matched disks: %v", disks,
			)
		}

		return m.layout.wholeDisk(disks[0]), nil
	case v.index > 0:
		disks, err := m.selectDisks(v)

		return m.layout.find(func(r *region) bool {
			return slices.Contains(disks, r.ParentDevPath) && r.PartitionIndex == v.index
		}), err
	default:
		return m.attached().find(func(r *region) bool { return r.PartitionLabel == v.id }), nil
	}
}

func (m *volumeManager) locateExisting(v volumeConfig) (*region, error) {
	for _, r := range m.attached() {
		spec := &blockpb.DiscoveredVolumeSpec{}
		if err := proto.ResourceSpecToProto(r.resource(), spec); err != nil {
			return nil, err
		}

		variables := map[string]any{"volume": spec, "disk": m.diskOf(r)}
		if matches, err := v.existing.EvalBool(celenv.VolumeLocator(), variables); err != nil {
			return nil, fmt.Errorf("error evaluating volume locator: %w", err)
		} else if matches {
			return r, nil
		}
	}

	return nil, nil
}

// selectDisks returns the paths of the disks that a volume's selector matches. It fails if there
// are none. Talos does not define system_disk for the selector of a whole disk.
func (m *volumeManager) selectDisks(v volumeConfig) (paths []string, err error) {
	for _, disk := range m.disks {
		variables := map[string]any{"disk": disk}
		if v.volumeType != block.VolumeTypeDisk {
			variables["system_disk"] = disk.GetDevPath() == m.systemDiskPath
		}

		if matches, err := v.selector.EvalBool(celenv.DiskLocator(), variables); err != nil {
			return nil, fmt.Errorf("error evaluating disk locator: %w", err)
		} else if matches {
			paths = append(paths, disk.GetDevPath())
		}
	}

	if len(paths) == 0 {
		return nil, errNoDisk
	}

	return paths, nil
}

// createPartition creates a volume's partition on the first selected disk that has room for it.
func (m *volumeManager) createPartition(v volumeConfig) (*region, error) {
	paths, err := m.selectDisks(v)
	if err != nil {
		return nil, err
	}

	wrongFormat := 0

	for _, path := range paths {
		disk := m.layout.wholeDisk(path)
		if disk.Name != "" && disk.Name != "gpt" {
			wrongFormat++

			continue
		}

		gaps := m.layout.gaps(disk)

		available := gaps[len(gaps)-1].size
		if available < max(v.partition.MinSize, 1) {
			continue
		}

		limit, err := v.partition.ResolveMaxSize(available)
		if err != nil {
			return nil, fmt.Errorf("error creating partition: error resolving max size: %w", err)
		}

		size := min(cmp.Or(limit, available), available)
		smallest := gaps[slices.IndexFunc(gaps, func(g gap) bool { return g.size >= size })]

		return m.layout.addPartition(disk, v.partition.Label, gap{smallest.offset, size}), nil
	}

	return nil, fmt.Errorf("no disks matched for volume (%d matched selector): "+
		"%d have not enough space, %d have wrong format, 0 have other issues",
		len(paths), len(paths)-wrongFormat, wrongFormat)
}

// format encrypts and formats a blank region, and fails if the region holds something else.
func format(r *region, v volumeConfig, status *block.VolumeStatusSpec) error {
	content := &r.Name

	if v.encryption != nil {
		if r.Name != "" && r.Name != "luks" {
			return fmt.Errorf("block dev type mismatch: %s != luks", r.Name)
		}

		r.Name, content = "luks", &r.Encrypted
		describeEncryption(v.encryption, status)
	}

	switch {
	case v.filesystem == block.FilesystemTypeNone:
		status.Filesystem, _ = block.FilesystemTypeString(*content)

		return nil
	case *content == "" || *content == "swap":
		*content, r.UUID = v.filesystem.String(), uuid.NewString()
		if v.filesystem == block.FilesystemTypeSwap {
			*content = "swap"
		}
	case *content != v.filesystem.String():
		return fmt.Errorf("filesystem type mismatch: %s != %s", *content, v.filesystem)
	}

	status.Filesystem = v.filesystem

	return nil
}

// describeEncryption reports that the first key has opened a volume.
func describeEncryption(encryption config.EncryptionConfig, status *block.VolumeStatusSpec) {
	status.EncryptionProvider = encryption.Provider()

	var types []string

	for _, key := range encryption.Keys() {
		status.EncryptionSlot = cmp.Or(status.EncryptionSlot, new(key.Slot()))

		switch {
		case key.Static() != nil:
			types = append(types, block.EncryptionKeyStatic.String())
		case key.NodeID() != nil:
			types = append(types, block.EncryptionKeyNodeID.String())
		case key.KMS() != nil:
			types = append(types, block.EncryptionKeyKMS.String())
		default:
			types = append(types, block.EncryptionKeyTPM.String())
		}
	}

	slices.Sort(types)
	status.ConfiguredEncryptionKeys = slices.Compact(types)
}

// resolveDisk returns the device path of a disk that may be given by a link in /dev/disk.
func (t *runningTalos) resolveDisk(path string) string {
	disks, _ := safe.StateListAll[*block.Disk](context.Background(), t.state)
	for disk := range disks.All() {
		if slices.Contains(disk.TypedSpec().Symlinks, path) {
			return disk.TypedSpec().DevPath
		}
	}

	return path
}
