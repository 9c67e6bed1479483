package machine

import (
	"context"
	"errors"

	"github.com/siderolabs/talos/pkg/machinery/cel"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/types/block/blockhelpers"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// applyFirst handles a machine's first config. It installs Talos if the disk is empty, and
// otherwise starts the services without a reboot.
func (b *boot) applyFirst(cfg config.Provider, mode applyMode) error {
	installed, err := b.disk.installation()

	switch {
	case err != nil || mode == modeStaged:
		return err
	case b.config() == nil && !b.isStage(runtime.MachineStageMaintenance):
		return status.Error(codes.FailedPrecondition, "the machine is already configured")
	case b.device == "":
		return b.startInstall(cfg)
	case installed.Device == "":
		b.logLab("disk wiped since boot: Talos waits for its partitions until a power cycle")
	default:
		b.setStage(runtime.MachineStageBooting)

		b.firstConfig <- cfg
	}

	return nil
}

// startInstall requests the install sequence, which ends with a reboot.
func (b *boot) startInstall(cfg config.Provider) error {
	stage := runtime.MachineStageInstalling

	if cfg.UnattendedInstallConfig() != nil { // Talos 1.14 installs these in the booting stage
		stage = runtime.MachineStageBooting
		_, diskErr := b.installDisk(cfg)
		_, imageErr := b.pull(context.Background(), installerImage(cfg))

		if diskErr != nil || imageErr != nil {
			return b.stallInstall(cfg, diskErr)
		}
	}

	b.requestSequence(sequence{
		name:      "install",
		stage:     stage,
		afterStop: func() error { return b.install(cfg) },
		kexec:     true,
	})

	return nil
}

// install writes Talos and cfg to disk. If it fails, the machine returns to maintenance mode.
func (b *boot) install(cfg config.Provider) error {
	device, err := b.installDisk(cfg)
	if err != nil {
		return err
	}

	wanted, err := b.pull(context.Background(), installerImage(cfg))
	if err != nil {
		return err
	}

	if err := b.disk.wipe(); err != nil {
		return err
	}

	if b.consumeFault(faultInterruptInstall) {
		b.logLab("power cut while formatting the disk")

		return b.disk.setInstallation(installation{Device: device})
	}

	b.logLab("installed %s on %s", wanted.Version, device)

	return errors.Join(
		b.disk.setInstallation(installation{Device: device, Active: &wanted}),
		b.disk.setConfig(cfg),
	)
}

// stallInstall simulates an unattended install that lacks its disk or image. The machine stays in
// the booting stage with cfg active, and accepts a corrected config.
func (b *boot) stallInstall(cfg config.Provider, diskErr error) error {
	_, err := b.activateConfig(cfg)

	install := unattendedInstallStatus(runtime.UnattendedInstallPhaseInstalling)
	if diskErr != nil {
		install.TypedSpec().Phase = runtime.UnattendedInstallPhasePending
		install.TypedSpec().Error = diskErr.Error()
	}

	_, publishErr := b.publish(install)
	b.setStage(runtime.MachineStageBooting)

	return errors.Join(err, publishErr, b.publishPersistentConfig(cfg))
}

func installerImage(cfg config.Provider) string {
	if unattended := cfg.UnattendedInstallConfig(); unattended != nil {
		return unattended.InstallerImage()
	}

	return cfg.Machine().Install().Image()
}

// installDisk returns the device path of the disk that cfg selects for Talos.
func (b *boot) installDisk(cfg config.Provider) (string, error) {
	var selector *cel.Expression

	if unattended := cfg.UnattendedInstallConfig(); unattended != nil {
		selector = new(unattended.VolumeSelector())
	} else {
		declared, err := cfg.Machine().Install().DiskMatchExpression()
		if err != nil || declared == nil {
			return cfg.Machine().Install().Disk(), err
		}

		selector = declared
	}

	disks, err := blockhelpers.MatchDisks(context.Background(), b.state, selector)
	if err != nil || len(disks) == 0 {
		return "", errors.Join(err, errors.New("no disk matched the selector"))
	}

	return disks[0].TypedSpec().DevPath, nil
}
