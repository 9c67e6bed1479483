package machine

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/google/uuid"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
)

const mib = 1 << 20

// region is a partition, or a whole disk, as Talos discovers it.
type region struct {
	block.DiscoveredVolumeSpec

	// Encrypted is the filesystem inside the region if its Name is "luks".
	Encrypted string
}

func (r *region) disk() string { return cmp.Or(r.ParentDevPath, r.DevPath) }

func (r *region) resource() *block.DiscoveredVolume {
	volume := block.NewDiscoveredVolume(block.NamespaceName, filepath.Base(r.DevPath))
	*volume.TypedSpec() = r.DiscoveredVolumeSpec
	volume.TypedSpec().SetSize(r.Size)

	return volume
}

// layout holds what is on all disks of a machine. It outlives reboots and reinstallations.
type layout []*region

func (d disk) layoutFile() string { return filepath.Join(d.dir, "layout.json") }

// layout returns the saved layout, or nil if the machine has never run.
func (d disk) layout() (found layout, err error) {
	data, err := os.ReadFile(d.layoutFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	if err == nil {
		err = json.Unmarshal(data, &found)
	}

	return found, err
}

func (d disk) setLayout(l layout) error {
	data, err := json.Marshal(append(layout{}, l...))
	if err != nil {
		return err
	}

	return writeAtomically(d.layoutFile(), data)
}

// eraseSystemDisk removes the system disk's partitions from the layout. Data disks keep theirs.
func (d disk) eraseSystemDisk() error {
	installed, err := d.installation()
	if err != nil || installed.Device == "" {
		return err
	}

	saved, err := d.layout()
	if err != nil || saved == nil {
		return err
	}

	return d.setLayout(saved.without(installed.Device))
}

func (l layout) without(disk string) layout {
	return slices.DeleteFunc(l, func(r *region) bool { return r.disk() == disk })
}

// find returns the first region that matches, or nil.
func (l layout) find(matches func(*region) bool) *region {
	if i := slices.IndexFunc(l, matches); i >= 0 {
		return l[i]
	}

	return nil
}

// wholeDisk returns the region that stands for a disk itself, and adds it if the disk is blank.
func (l *layout) wholeDisk(path string) *region {
	found := l.find(func(r *region) bool { return r.DevPath == path })
	if found == nil {
		found = &region{DiscoveredVolumeSpec: block.DiscoveredVolumeSpec{DevPath: path, Type: "disk"}}
		*l = append(*l, found)
	}

	return found
}

// gap is a range of unpartitioned bytes.
type gap struct{ offset, size uint64 }

// gaps lists a disk's free space, smallest first. The partition table takes both ends of the disk.
func (l layout) gaps(disk *region) (all []gap) {
	partitions := slices.DeleteFunc(slices.Clone(l), func(r *region) bool {
		return r.ParentDevPath != disk.DevPath
	})
	slices.SortFunc(partitions, func(a, b *region) int { return cmp.Compare(a.Offset, b.Offset) })

	start := uint64(mib)
	add := func(end uint64) { all = append(all, gap{start, max(start, end) - start}) }

	for _, p := range partitions {
		add(p.Offset)
		start = p.Offset + p.Size
	}

	add(max(disk.Size, mib) - mib)
	slices.SortStableFunc(all, func(a, b gap) int { return cmp.Compare(a.size, b.size) })

	return all
}

// addPartition creates a partition with the lowest free number.
func (l *layout) addPartition(disk *region, label string, at gap) *region {
	prefix := disk.DevPath
	if strings.ContainsAny(prefix[len(prefix)-1:], "0123456789") {
		prefix += "p" // nvme0n1p1, but sda1
	}

	index := 1
	for l.find(func(r *region) bool { return r.DevPath == prefix+strconv.Itoa(index) }) != nil {
		index++
	}

	created := &region{DiscoveredVolumeSpec: block.DiscoveredVolumeSpec{
		DevPath: prefix + strconv.Itoa(index), Type: "partition",
		Parent: filepath.Base(disk.DevPath), ParentDevPath: disk.DevPath,
		Offset: at.offset, Size: at.size,
		PartitionIndex: uint(index), PartitionLabel: label, PartitionUUID: uuid.NewString(),
	}}
	disk.Name = "gpt"
	*l = append(*l, created)

	return created
}

// addInstallation replaces what is on the system disk with the installer's partitions.
func (l *layout) addInstallation(installed installation) {
	*l = l.without(installed.Device)
	offset := uint64(mib)

	for _, p := range []struct {
		label, filesystem string
		size              uint64
	}{
		{constants.EFIPartitionLabel, "vfat", 100 * mib},
		{constants.BIOSGrubPartitionLabel, "", mib},
		{constants.BootPartitionLabel, "xfs", 2000 * mib},
		{constants.MetaPartitionLabel, "talosmeta", mib},
	} {
		created := l.addPartition(l.wholeDisk(installed.Device), p.label, gap{offset, p.size})
		offset += p.size

		// An interrupted installation leaves BOOT and META unformatted.
		if installed.Active != nil || p.label == constants.EFIPartitionLabel {
			created.Name = p.filesystem
		}
	}
}

// loadLayout returns what is on the disks now. At first, that is what the hardware model says.
func (t *runningTalos) loadLayout(installed installation) (layout, error) {
	l, err := t.disk.layout()
	if err == nil && l == nil {
		l, err = t.hardware.layout()
	}

	if err != nil {
		return nil, err
	}

	if installed.Device != "" && l.find(func(r *region) bool {
		return r.disk() == installed.Device && r.PartitionLabel == constants.MetaPartitionLabel
	}) == nil {
		l.addInstallation(installed)
	}

	if t.config() != nil {
		return l, nil
	}

	// A wipe removes or empties the folder of STATE or EPHEMERAL. Each boot begins without a config.
	for label, folder := range t.disk.partitions() {
		isIt := func(r *region) bool { return r.PartitionLabel == label }
		if files, err := os.ReadDir(folder); err != nil {
			l = slices.DeleteFunc(l, isIt)
		} else if wiped := l.find(isIt); wiped != nil && len(files) == 0 {
			wiped.Name, wiped.Encrypted = "", ""
		}
	}

	return l, nil
}

// publishVolumes sets up the config's volumes, and publishes them with the contents of the disks.
func (t *runningTalos) publishVolumes() error {
	return t.writeToDisk(func() error {
		installed, err := t.disk.installation()
		if err != nil {
			return err
		}

		manager, err := t.newVolumeManager(installed)
		if err != nil {
			return err
		}

		var systemDisks, discovered, devices []resource.Resource

		if installed.Device != "" {
			disk := block.NewSystemDisk(block.NamespaceName, block.SystemDiskID)
			disk.TypedSpec().DiskID = filepath.Base(t.systemDiskPath)
			disk.TypedSpec().DevPath = t.systemDiskPath
			systemDisks = append(systemDisks, disk)
		}

		statuses := manager.statuses()

		for _, r := range manager.attached() {
			device := block.NewDevice(block.NamespaceName, filepath.Base(r.DevPath))
			*device.TypedSpec() = block.DeviceSpec{
				Type: r.Type, Parent: r.Parent,
				PartitionName: r.PartitionLabel, PartitionNumber: int(r.PartitionIndex),
			}
			discovered, devices = append(discovered, r.resource()), append(devices, device)
		}

		const namespace = block.NamespaceName

		return errors.Join(
			t.disk.setLayout(manager.layout),
			t.replaceResources(block.NewSystemDisk(namespace, "").Metadata(), systemDisks),
			t.replaceResources(block.NewDevice(namespace, "").Metadata(), devices),
			t.replaceResources(block.NewDiscoveredVolume(namespace, "").Metadata(), discovered),
			t.replaceResources(block.NewVolumeStatus(namespace, "").Metadata(), statuses),
		)
	})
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
