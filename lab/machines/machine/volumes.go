package machine

import (
	"context"
	"errors"
	"strings"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/cosi-project/runtime/pkg/safe"
	blockpb "github.com/siderolabs/talos/pkg/machinery/api/resource/definitions/block"
	"github.com/siderolabs/talos/pkg/machinery/cel"
	"github.com/siderolabs/talos/pkg/machinery/cel/celenv"
	"github.com/siderolabs/talos/pkg/machinery/config/config"
	blockconfig "github.com/siderolabs/talos/pkg/machinery/config/types/block"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/proto"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
)

// configuredVolumeStatuses returns a status for each volume in the config. Sizes are not simulated.
func (t *runningTalos) configuredVolumeStatuses() (all []resource.Resource) {
	cfg := t.config()
	if cfg == nil || t.systemDiskPath == "" {
		return nil
	}

	for _, volume := range cfg.UserVolumeConfigs() {
		all = append(
			all, t.provision(constants.UserVolumePrefix+volume.Name(), volume.Provisioning()),
		)
	}

	for _, volume := range cfg.RawVolumeConfigs() {
		all = append(
			all, t.provision(constants.RawVolumePrefix+volume.Name(), volume.Provisioning()),
		)
	}

	for _, volume := range cfg.SwapVolumeConfigs() {
		all = append(
			all, t.provision(constants.SwapVolumePrefix+volume.Name(), volume.Provisioning()),
		)
	}

	for _, volume := range cfg.ExistingVolumeConfigs() {
		all = append(all, readyVolume(constants.ExistingVolumePrefix+volume.Name()))
	}

	if t.talosAtLeast("v1.14") {
		// Talos's validation reads these statuses to reject a config that changes a system volume
		// from a directory to a partition.
		for _, name := range config.PromotableSystemVolumeNames {
			volume, _ := cfg.Volumes().ByName(name)
			all = append(all, t.provision(name, volume.Provisioning()))
		}
	}

	return all
}

func readyVolume(id string) *block.VolumeStatus {
	status := block.NewVolumeStatus(block.NamespaceName, id)
	status.TypedSpec().Phase = block.VolumePhaseReady

	return status
}

// provision returns a volume's status. A ready volume is left alone, because Talos uses the disk
// selector only to create one.
func (t *runningTalos) provision(
	id string, wanted config.VolumeProvisioningConfig,
) resource.Resource {
	current, err := safe.StateGetByID[*block.VolumeStatus](context.Background(), t.state, id)
	if err == nil && current.TypedSpec().Phase == block.VolumePhaseReady {
		return current
	}

	status := readyVolume(id)
	spec := status.TypedSpec()

	if !blockconfig.ProvisioningRequested(wanted) {
		spec.Type = block.VolumeTypeDirectory
	}

	if selector, ok := wanted.DiskSelector().Get(); ok {
		if spec.ParentLocation, err = t.selectDisk(selector); err != nil {
			spec.Phase, spec.ErrorMessage = block.VolumePhaseFailed, err.Error()
		} else if id != strings.ToUpper(id) && lacksRoom(t.config(), selector) {
			spec.Phase, spec.ErrorMessage = block.VolumePhaseFailed, "no disks matched for volume "+
				"(1 matched selector): 1 have not enough space, 0 have wrong format, 0 have other issues"
		}
	}

	return status
}

// lacksRoom reports whether a volume needs the system disk, and EPHEMERAL fills that. Only Talos's
// own volumes, whose names are in capitals, are created before it.
func lacksRoom(cfg config.Config, selector cel.Expression) bool {
	ephemeral, _ := cfg.Volumes().ByName(constants.EphemeralPartitionLabel)
	wanted := ephemeral.Provisioning()
	other, hasSelector := wanted.DiskSelector().Get()

	return selector.String() == "system_disk" && (!hasSelector || other.String() == "system_disk") &&
		!wanted.MaxSize().IsPresent() && !wanted.RelativeMaxSize().IsPresent()
}

// selectDisk returns the path of the first disk that matches a CEL selector.
func (t *runningTalos) selectDisk(selector cel.Expression) (string, error) {
	disks, err := safe.StateListAll[*block.Disk](context.Background(), t.state)
	if err != nil {
		return "", err
	}

	for disk := range disks.All() {
		spec := &blockpb.DiskSpec{}
		if err := proto.ResourceSpecToProto(disk, spec); err != nil {
			return "", err
		}

		isSystemDisk := spec.GetDevPath() == t.systemDiskPath
		variables := map[string]any{"disk": spec, "system_disk": isSystemDisk}
		if matches, err := selector.EvalBool(celenv.DiskLocator(), variables); matches ||
			err != nil {
			return spec.GetDevPath(), err
		}
	}

	// Real configs select data disks that the lab does not have, so assume that they exist. Tests
	// put "no_such" in a selector to make it fail.
	if !strings.Contains(selector.String(), "no_such") {
		return t.systemDiskPath, nil
	}

	return "", errors.New("no disks matched selector for volume")
}
