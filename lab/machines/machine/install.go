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

// applyFirstConfig handles a machine's first config. It installs Talos if the disk is empty, and
// otherwise starts the services without a reboot.
func (t *runningTalos) applyFirstConfig(cfg config.Provider, mode applyMode) error {
	installed, err := t.disk.installation()

	switch {
	case err != nil || mode == modeStaged:
		return err
	case t.config() == nil && !t.isStage(runtime.MachineStageMaintenance):
		return status.Error(codes.FailedPrecondition, "the machine is already configured")
	case t.systemDiskPath == "":
		return t.startInstall(cfg)
	case installed.Device == "":
		t.logLab("disk wiped since boot: Talos waits for its partitions until a power cycle")
	default:
		t.setStage(runtime.MachineStageBooting)

		t.firstConfig <- cfg
	}

	return nil
}

// startInstall requests the install sequence, which ends with a reboot.
func (t *runningTalos) startInstall(cfg config.Provider) error {
	stage := runtime.MachineStageInstalling

	if cfg.UnattendedInstallConfig() != nil { // an unattended install runs in the booting stage
		stage = runtime.MachineStageBooting
		_, diskErr := t.installDisk(cfg)
		_, imageErr := t.pullInstaller(context.Background(), installerImage(cfg))

		if diskErr != nil || imageErr != nil {
			return t.stallInstall(cfg, diskErr)
		}
	}

	t.requestSequence(sequence{
		name:      "install",
		stage:     stage,
		afterStop: func() error { return t.install(cfg) },
		kexec:     true,
	})

	return nil
}

// install writes Talos and cfg to disk. If it fails, the machine returns to maintenance mode.
func (t *runningTalos) install(cfg config.Provider) error {
	device, err := t.installDisk(cfg)
	if err != nil {
		return err
	}

	wanted, err := t.pullInstaller(context.Background(), installerImage(cfg))
	if err != nil {
		return err
	}

	if err := t.disk.wipe(); err != nil {
		return err
	}

	if t.consumeFault(faultInterruptInstall) {
		t.logLab("power cut while formatting the disk")

		return t.disk.setInstallation(installation{Device: device})
	}

	wanted.GrubCmdline = t.grubCmdline(cfg, cfg.Machine().Install().ExtraKernelArgs())
	t.logLab("installed %s on %s", wanted.Version, device)

	return errors.Join(
		t.disk.setInstallation(installation{Device: device, Active: &wanted}),
		t.disk.setConfig(cfg),
	)
}

// stallInstall simulates an unattended install that lacks its disk or image. The machine stays in
// the booting stage with cfg active, and accepts a corrected config.
func (t *runningTalos) stallInstall(cfg config.Provider, diskErr error) error {
	_, err := t.activateConfig(cfg)

	install := unattendedInstallStatus(runtime.UnattendedInstallPhaseInstalling)
	if diskErr != nil {
		install.TypedSpec().Phase = runtime.UnattendedInstallPhasePending
		install.TypedSpec().Error = diskErr.Error()
	}

	_, publishErr := t.publish(install)
	t.setStage(runtime.MachineStageBooting)

	return errors.Join(err, publishErr, t.publishPersistentConfig(cfg))
}

func installerImage(cfg config.Provider) string {
	if unattended := cfg.UnattendedInstallConfig(); unattended != nil {
		return unattended.InstallerImage()
	}

	return cfg.Machine().Install().Image()
}

// installDisk returns the device path of the disk that cfg selects for Talos.
func (t *runningTalos) installDisk(cfg config.Provider) (string, error) {
	var selector *cel.Expression

	if unattended := cfg.UnattendedInstallConfig(); unattended != nil {
		selector = new(unattended.VolumeSelector())
	} else {
		declared, err := cfg.Machine().Install().DiskMatchExpression()
		if err != nil || declared == nil {
			return t.resolveDisk(cfg.Machine().Install().Disk()), err
		}

		selector = declared
	}

	disks, err := blockhelpers.MatchDisks(context.Background(), t.state, selector)
	if err != nil || len(disks) == 0 {
		return "", errors.Join(err, errors.New("no disk matched the selector"))
	}

	return disks[0].TypedSpec().DevPath, nil
}
