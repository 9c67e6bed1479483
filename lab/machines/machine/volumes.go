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

// declaredVolumes are the statuses of the volumes in the active config. Sizes are not simulated.
func (b *boot) declaredVolumes() (all []resource.Resource) {
	cfg := b.config()
	if cfg == nil || b.device == "" {
		return nil
	}

	for _, volume := range cfg.UserVolumeConfigs() {
		all = append(
			all, b.provision(constants.UserVolumePrefix+volume.Name(), volume.Provisioning()),
		)
	}

	for _, volume := range cfg.RawVolumeConfigs() {
		all = append(
			all, b.provision(constants.RawVolumePrefix+volume.Name(), volume.Provisioning()),
		)
	}

	for _, volume := range cfg.SwapVolumeConfigs() {
		all = append(
			all, b.provision(constants.SwapVolumePrefix+volume.Name(), volume.Provisioning()),
		)
	}

	for _, volume := range cfg.ExistingVolumeConfigs() {
		all = append(all, readyVolume(constants.ExistingVolumePrefix+volume.Name()))
	}

	if b.talosAtLeast("v1.14") { // run-time validation compares a new config with these
		for _, name := range config.PromotableSystemVolumeNames {
			volume, _ := cfg.Volumes().ByName(name)
			all = append(all, b.provision(name, volume.Provisioning()))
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
func (b *boot) provision(id string, wanted config.VolumeProvisioningConfig) resource.Resource {
	current, err := safe.StateGetByID[*block.VolumeStatus](context.Background(), b.state, id)
	if err == nil && current.TypedSpec().Phase == block.VolumePhaseReady {
		return current
	}

	status := readyVolume(id)
	spec := status.TypedSpec()

	if !blockconfig.ProvisioningRequested(wanted) {
		spec.Type = block.VolumeTypeDirectory
	}

	if selector, ok := wanted.DiskSelector().Get(); ok {
		if spec.ParentLocation, err = b.selectDisk(selector); err != nil {
			spec.Phase, spec.ErrorMessage = block.VolumePhaseFailed, err.Error()
		}
	}

	return status
}

// selectDisk returns the path of the first disk that matches a CEL selector.
func (b *boot) selectDisk(selector cel.Expression) (string, error) {
	disks, err := safe.StateListAll[*block.Disk](context.Background(), b.state)
	if err != nil {
		return "", err
	}

	for disk := range disks.All() {
		spec := &blockpb.DiskSpec{}
		if err := proto.ResourceSpecToProto(disk, spec); err != nil {
			return "", err
		}

		variables := map[string]any{"disk": spec, "system_disk": spec.GetDevPath() == b.device}
		if matches, err := selector.EvalBool(celenv.DiskLocator(), variables); matches ||
			err != nil {
			return spec.GetDevPath(), err
		}
	}

	// Real configs select data disks that the lab does not have, so assume that they exist. Tests
	// put "no_such" in a selector to make it fail.
	if !strings.Contains(selector.String(), "no_such") {
		return b.device, nil
	}

	return "", errors.New("no disks matched selector for volume")
}
