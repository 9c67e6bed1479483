// Command volumes answers, with Talos's own code, where a boot puts a config's volumes. It reads a
// JSON list of machines, and prints a list of answers. tests/e2e/volume-placement.test.ts asks it.
//
// Talos's volume manager needs block devices, so this file repeats its loop on partition tables in
// memory. The config's validation, defaults and order, the selectors, the search for an existing
// volume, the check of a blank disk, the sizes and the partition tables are Talos's.
package main

import (
	"context"
	"encoding/json"
	"math"
	"os"
	"slices"

	"github.com/google/uuid"
	"github.com/siderolabs/gen/optional"
	"github.com/siderolabs/gen/value"
	"github.com/siderolabs/go-blockdevice/v2/partitioning"
	"github.com/siderolabs/go-blockdevice/v2/partitioning/gpt"
	"go.uber.org/zap"

	"github.com/siderolabs/talos/internal/app/machined/pkg/controllers/block/internal/volumes"
	"github.com/siderolabs/talos/internal/app/machined/pkg/controllers/block/internal/volumes/volumeconfig"
	api "github.com/siderolabs/talos/pkg/machinery/api/resource/definitions/block"
	"github.com/siderolabs/talos/pkg/machinery/cel"
	"github.com/siderolabs/talos/pkg/machinery/cel/celenv"
	"github.com/siderolabs/talos/pkg/machinery/config/config"
	"github.com/siderolabs/talos/pkg/machinery/config/configloader"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
)

// A question has either a selector or a config.
type question struct {
	Selector, Config, SystemDisk string
	Disks                        []*disk
}

type disk struct {
	gpt.Device `json:"-"`

	Spec *api.DiskSpec
	// Format is empty, "gpt" or a filesystem.
	Format string
	// Partitions are created in this order. Those without a label are then deleted, except the last.
	Partitions []struct {
		Label string
		Bytes uint64
	}

	table *gpt.Table
}

func (d *disk) GetSectorSize() uint      { return uint(d.Spec.SectorSize) }
func (d *disk) GetSize() uint64          { return d.Spec.Size }
func (d *disk) GetIOSize() (uint, error) { return uint(d.Spec.IoSize), nil }

type content struct {
	Device string `json:"device"`
	Parent string `json:"parent,omitempty"`
	Label  string `json:"label,omitempty"`
	Format string `json:"format"`
	Offset uint64 `json:"offset"`
	Bytes  uint64 `json:"bytes"`
}

type answer struct {
	// Error is set if Talos refuses the selector or the config.
	Error    string   `json:"error,omitempty"`
	Selected []string `json:"selected"`
	// Contents is what the disks hold before the boot.
	Contents []content `json:"contents"`
	// Volumes has "found", "fails" or the disk of a new volume, by the volume's ID.
	Volumes map[string]string `json:"volumes"`
}

func main() {
	var questions []question

	check(json.NewDecoder(os.Stdin).Decode(&questions))

	answers := make([]answer, len(questions))

	for index, each := range questions {
		ask := each.boot
		if each.Selector != "" {
			ask = each.selectDisks
		}

		if err := ask(&answers[index]); err != nil {
			answers[index].Error = err.Error()
		}
	}

	check(json.NewEncoder(os.Stdout).Encode(answers))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func (q question) contextOf(d *disk) volumes.DiskContext {
	return volumes.DiskContext{Disk: d.Spec, SystemDisk: optional.Some(d.Spec.DevPath == q.SystemDisk)}
}

func (q question) matches(selector cel.Expression, d *disk) (bool, error) {
	variables := q.contextOf(d)

	return selector.EvalBool(celenv.DiskLocator(), variables.ToCELContext())
}

func (q question) selectDisks(result *answer) error {
	selector, err := cel.ParseBooleanExpression(q.Selector, celenv.DiskLocator())
	if err != nil {
		return err
	}

	result.Selected = []string{}

	for _, d := range q.Disks {
		if ok, err := q.matches(selector, d); err != nil {
			return err
		} else if ok {
			result.Selected = append(result.Selected, d.Spec.DevPath)
		}
	}

	return nil
}

func (q question) boot(result *answer) error {
	wanted, err := volumesIn(q.Config)
	if err != nil {
		return err
	}

	var manager volumes.ManagerContext

	for _, d := range q.Disks {
		manager.Disks = append(manager.Disks, q.contextOf(d))
		result.Contents = append(result.Contents, d.prepare()...)
	}

	for _, each := range result.Contents {
		manager.DiscoveredVolumes = append(manager.DiscoveredVolumes, &api.DiscoveredVolumeSpec{
			DevPath: each.Device, ParentDevPath: each.Parent, PartitionLabel: each.Label, Size: each.Bytes,
		})
	}

	result.Volumes = map[string]string{}
	lastWave := math.MaxInt

	for _, volume := range wanted {
		// Without DevicesReady, Talos only looks for the volume.
		manager.Cfg, manager.Status = volume, &block.VolumeStatusSpec{}
		wave, outcome := volume.TypedSpec().Provisioning.Wave, "fails"

		switch err := volumes.LocateAndProvision(context.Background(), zap.NewNop(), manager); {
		case err != nil:
		case manager.Status.Phase == block.VolumePhaseLocated:
			outcome = q.use(volume, manager.Status)
		case volume.TypedSpec().Type == block.VolumeTypePartition && wave <= lastWave:
			outcome = q.create(volume)
		}

		if outcome == "fails" {
			lastWave = min(lastWave, wave-1)
		}

		result.Volumes[volume.Metadata().ID()] = outcome
	}

	return nil
}

// volumesIn lists the partitions and whole disks of a config, in Talos's order.
func volumesIn(text string) ([]*block.VolumeConfig, error) {
	provider, err := configloader.NewFromBytes([]byte(text))
	if err != nil {
		return nil, err
	}

	for _, document := range provider.Documents() {
		if validator, ok := document.(config.Validator); ok && document.APIVersion() != "" {
			if _, err = validator.Validate(nil); err != nil {
				return nil, err
			}
		}
	}

	var wanted []*block.VolumeConfig

	system := volumeconfig.GetSystemVolumeTransformers(context.Background(), nil, false, false)

	for _, transform := range slices.Concat(system, volumeconfig.UserVolumeTransformers) {
		resources, err := transform(provider)
		check(err)

		for _, each := range resources {
			volume := block.NewVolumeConfig(block.NamespaceName, each.VolumeID)
			check(each.TransformFunc(volume))

			if !value.IsZero(volume.TypedSpec().Provisioning) {
				wanted = append(wanted, volume)
			}
		}
	}

	slices.SortFunc(wanted, volumes.CompareVolumeConfigs)

	return wanted, nil
}

func (d *disk) newTable() {
	table, err := gpt.New(d)
	check(err)

	d.Format, d.table = "gpt", table
}

// prepare creates those of a disk's partitions that fit, and lists the disk's contents.
func (d *disk) prepare() []content {
	path, sector := d.Spec.DevPath, d.Spec.SectorSize
	contents := []content{{Device: path, Format: d.Format, Bytes: d.Spec.Size}}

	if d.Format != "gpt" {
		return contents
	}

	d.newTable()

	for _, each := range d.Partitions {
		if each.Bytes <= d.table.LargestContiguousAllocatable() {
			_, _, err := d.table.AllocatePartition(each.Bytes, each.Label, uuid.New())
			check(err)
		}
	}

	partitions := d.table.Partitions()

	for index, each := range partitions {
		// A table that is read from a disk ends with a partition.
		if each.Name == "" && index < len(partitions)-1 {
			check(d.table.DeletePartition(index))

			continue
		}

		contents = append(contents, content{
			Device: partitioning.DevName(path, uint(index+1)), Parent: path, Label: each.Name, Format: "xfs",
			Offset: each.FirstLBA * sector, Bytes: (each.LastLBA - each.FirstLBA + 1) * sector,
		})
	}

	return contents
}

// use formats a whole disk, or grows an existing partition.
func (q question) use(volume *block.VolumeConfig, status *block.VolumeStatusSpec) string {
	spec := volume.TypedSpec().Provisioning
	d := q.Disks[slices.IndexFunc(q.Disks, func(d *disk) bool {
		return d.Spec.DevPath == status.Location || d.Spec.DevPath == status.ParentLocation
	})]

	if volume.TypedSpec().Type == block.VolumeTypeDisk {
		switch filesystem := spec.FilesystemSpec.Type.String(); {
		case d.Format == filesystem:
			return "found"
		case d.Format == "" && !d.Spec.Readonly:
			d.Format = filesystem

			return d.Spec.DevPath
		default:
			return "fails"
		}
	}

	index := slices.IndexFunc(d.table.Partitions(), func(each *gpt.Partition) bool {
		return each != nil && each.Name == volume.Metadata().ID()
	})
	growth, err := d.table.AvailablePartitionGrowth(index)
	check(err)

	if limit := spec.PartitionSpec.MaxSize; spec.PartitionSpec.Grow && growth > 1<<20 {
		if limit > 0 {
			growth = min(growth, limit-min(limit, status.Size))
		}

		check(d.table.GrowPartition(index, growth))
	}

	return "found"
}

// create adds a partition to the first selected disk that Talos accepts.
func (q question) create(volume *block.VolumeConfig) string {
	spec := volume.TypedSpec().Provisioning
	index := slices.IndexFunc(q.Disks, func(d *disk) bool {
		ok, err := q.matches(spec.DiskSelector.Match, d)
		check(err)

		return ok && !d.Spec.Readonly && d.accepts(volume)
	})

	if index < 0 {
		return "fails"
	}

	d := q.Disks[index]
	table := d.table

	if table == nil {
		var err error

		table, err = gpt.New(d)
		check(err)
	}

	size := table.LargestContiguousAllocatable()

	limit, err := spec.PartitionSpec.ResolveMaxSize(size)
	if err != nil || size < spec.PartitionSpec.MinSize {
		return "fails"
	}

	if limit > 0 {
		size = min(size, limit)
	}

	if _, _, err = table.AllocatePartition(size, volume.Metadata().ID(), uuid.New()); err != nil {
		return "fails"
	}

	d.Format, d.table = "gpt", table

	return d.Spec.DevPath
}

func (d *disk) accepts(volume *block.VolumeConfig) bool {
	if d.Format != "" {
		minSize := volume.TypedSpec().Provisioning.PartitionSpec.MinSize

		return d.table != nil && d.table.LargestContiguousAllocatable() >= minSize
	}

	// A sparse file is a blank disk with sectors of 512 bytes.
	file, err := os.CreateTemp("", "disk")
	check(err)

	defer os.Remove(file.Name())

	check(file.Truncate(int64(d.Spec.Size)))
	check(file.Close())

	return volumes.CheckDiskForProvisioning(zap.NewNop(), file.Name(), volume).CanProvision
}
