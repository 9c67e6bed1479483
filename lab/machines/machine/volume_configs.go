package machine

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/siderolabs/talos/pkg/machinery/cel"
	"github.com/siderolabs/talos/pkg/machinery/cel/celenv"
	"github.com/siderolabs/talos/pkg/machinery/config/config"
	blockconfig "github.com/siderolabs/talos/pkg/machinery/config/types/block"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
)

// volumeConfig is a volume that the machine config asks for.
type volumeConfig struct {
	id         string
	volumeType block.VolumeType
	// wave orders the creation of volumes: Talos's own, the user's, and those of machine.disks.
	wave       int
	selector   cel.Expression
	partition  block.PartitionSpec
	filesystem block.FilesystemType
	encryption config.EncryptionConfig
	// index is the partition's number, by which Talos finds a volume of machine.disks.
	index uint
	// existing finds a volume that Talos never creates.
	existing cel.Expression
}

func diskSelector(expression string) cel.Expression {
	return cel.MustExpression(cel.ParseBooleanExpression(expression, celenv.DiskLocator()))
}

// partitionConfig describes a partition of the user's, with Talos's defaults.
func partitionConfig(
	id string, wanted config.VolumeProvisioningConfig, filesystem block.FilesystemType,
	encryption config.EncryptionConfig,
) volumeConfig {
	return volumeConfig{
		id: id, volumeType: block.VolumeTypePartition, filesystem: filesystem, encryption: encryption,
		selector: wanted.DiskSelector().ValueOr(diskSelector("false")),
		partition: block.PartitionSpec{
			Label: id, Grow: wanted.Grow().ValueOrZero(),
			MinSize: wanted.MinSize().ValueOr(100 * mib), MaxSize: wanted.MaxSize().ValueOrZero(),
			RelativeMaxSize: wanted.RelativeMaxSize().ValueOrZero(),
			NegativeMaxSize: wanted.MaxSizeNegative(),
		},
	}
}

// systemVolumeConfig describes STATE, EPHEMERAL, or a volume such as ETCD.
func systemVolumeConfig(cfg config.Config, id string) volumeConfig {
	document, _ := cfg.Volumes().ByName(id)
	wanted := document.Provisioning()
	v := partitionConfig(id, wanted, block.FilesystemTypeXFS, document.Encryption())
	v.wave = block.WaveSystemDisk
	v.selector = wanted.DiskSelector().ValueOr(diskSelector("system_disk"))
	v.partition.MinSize = wanted.MinSize().ValueOr(2048 * mib)

	if v.encryption == nil {
		v.encryption = cfg.Machine().SystemDiskEncryption().Get(id)
	}

	switch {
	case id == constants.StatePartitionLabel:
		v.partition.MinSize, v.partition.MaxSize = 100*mib, 100*mib
	case id == constants.EphemeralPartitionLabel:
		v.partition.Grow = wanted.Grow().ValueOr(true)
	case !blockconfig.ProvisioningRequested(wanted):
		v.volumeType = block.VolumeTypeDirectory
	}

	return v
}

// volumeConfigs lists a config's volumes, in the order in which Talos creates them. See the package
// volumeconfig, and CompareVolumeConfigs, in Talos's controllers/block/internal/volumes.
func (t *runningTalos) volumeConfigs(cfg config.Config) (all []volumeConfig) {
	ids := []string{constants.StatePartitionLabel, constants.EphemeralPartitionLabel}
	if t.talosAtLeast("v1.14") {
		// Talos's validation reads their statuses, to reject a change from a directory to a partition.
		ids = append(ids, config.PromotableSystemVolumeNames...)
	}

	for _, id := range ids {
		all = append(all, systemVolumeConfig(cfg, id))
	}

	for _, v := range cfg.UserVolumeConfigs() {
		id := constants.UserVolumePrefix + v.Name()
		wanted := partitionConfig(id, v.Provisioning(), v.Filesystem().Type(), v.Encryption())
		wanted.volumeType = v.Type().ValueOr(block.VolumeTypePartition)
		all = append(all, wanted)
	}

	for _, v := range cfg.RawVolumeConfigs() {
		id := constants.RawVolumePrefix + v.Name()
		wanted := partitionConfig(id, v.Provisioning(), block.FilesystemTypeNone, v.Encryption())
		all = append(all, wanted)
	}

	for _, v := range cfg.SwapVolumeConfigs() {
		id := constants.SwapVolumePrefix + v.Name()
		wanted := partitionConfig(id, v.Provisioning(), block.FilesystemTypeSwap, v.Encryption())
		all = append(all, wanted)
	}

	for _, v := range cfg.ExistingVolumeConfigs() {
		all = append(all, volumeConfig{
			id: constants.ExistingVolumePrefix + v.Name(), volumeType: block.VolumeTypePartition,
			existing: v.VolumeDiscovery().VolumeSelector(),
		})
	}

	for _, disk := range cfg.Machine().Disks() {
		for i, p := range disk.Partitions() {
			all = append(all, volumeConfig{
				id: fmt.Sprintf("%s-%d", disk.Device(), i+1), index: uint(i + 1),
				volumeType: block.VolumeTypePartition, filesystem: block.FilesystemTypeXFS,
				wave:      block.WaveLegacyUserDisks + i,
				selector:  diskSelector(fmt.Sprintf("disk.dev_path == %q", t.resolveDisk(disk.Device()))),
				partition: block.PartitionSpec{MinSize: p.Size(), MaxSize: p.Size()},
			})
		}
	}

	grows := map[bool]int{true: 1}
	limit := func(v volumeConfig) uint64 { return cmp.Or(v.partition.MaxSize, math.MaxUint64) }

	slices.SortFunc(all, func(a, b volumeConfig) int {
		return cmp.Or(
			cmp.Compare(a.wave, b.wave), cmp.Compare(grows[a.partition.Grow], grows[b.partition.Grow]),
			cmp.Compare(limit(a), limit(b)), cmp.Compare(a.id, b.id),
		)
	})

	return all
}
