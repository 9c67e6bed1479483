package machine

import (
	"context"
	"errors"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/cel"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/types/block/blockhelpers"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"golang.org/x/mod/semver"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"phoebe.dev/lab/machines/controlplane"
)

const installRetryDelay = 2 * time.Second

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

// startInstall installs Talos. If an unattended install fails, the machine stays in the booting stage
// with cfg active, and accepts a corrected config.
func (t *runningTalos) startInstall(cfg config.Provider) error {
	if cfg.UnattendedInstallConfig() == nil {
		t.requestInstall(cfg, runtime.MachineStageInstalling)

		return nil
	}

	stalled := t.attemptUnattendedInstall(cfg)
	if stalled == nil {
		return nil
	}

	_, err := t.activateConfig(cfg)
	_, publishErr := t.publish(stalled)
	t.setStage(runtime.MachineStageBooting)

	return errors.Join(err, publishErr, t.publishPersistentConfig(cfg))
}

// requestInstall requests the install sequence, which ends with a reboot.
func (t *runningTalos) requestInstall(cfg config.Provider, stage runtime.MachineStage) {
	t.requestSequence(sequence{
		name:      "install",
		stage:     stage,
		afterStop: func() error { return t.install(cfg) },
		kexec:     true,
	})
}

// attemptUnattendedInstall requests the install sequence, or returns the status that says why not.
// See controllers/runtime/unattended_install.go in Talos. The caller holds t.configMutex.
func (t *runningTalos) attemptUnattendedInstall(
	cfg config.Provider,
) *runtime.UnattendedInstallStatus {
	image := installerImage(cfg)
	stalled := func(
		phase runtime.UnattendedInstallPhase, problem string,
	) *runtime.UnattendedInstallStatus {
		status := unattendedInstallStatus(phase)
		status.TypedSpec().Image, status.TypedSpec().Error = image, problem

		return status
	}

	if t.installErr != nil {
		return stalled(runtime.UnattendedInstallPhaseFailed, t.installErr.Error())
	}

	if _, err := t.installDisk(cfg); err != nil {
		return stalled(runtime.UnattendedInstallPhasePending, err.Error())
	}

	_, err := t.pullInstaller(context.Background(), image)

	switch {
	case err != nil && t.reachRegistry(image) != nil: // the pull itself keeps trying for minutes
		return stalled(runtime.UnattendedInstallPhaseInstalling, "")
	case err != nil:
		return stalled(
			runtime.UnattendedInstallPhaseFailed,
			"failed to run installer: "+status.Convert(err).Message(),
		)
	case t.consumeFault(faultInstallerFails):
		err := errors.New(`failed to run installer: task "upgrade" failed: exit code 1`)
		if semver.Compare(t.build.Version, "v1.14.8") >= 0 {
			t.installErr = err
			t.logKernel("install failed, not retrying until the reboot")
		}

		return stalled(runtime.UnattendedInstallPhaseFailed, err.Error())
	}

	t.requestInstall(cfg, runtime.MachineStageBooting)

	return nil
}

// retryInstallLoop repeats a stalled unattended install until ctx is canceled.
func (t *runningTalos) retryInstallLoop(ctx context.Context) {
	for t.systemDiskPath == "" && controlplane.Sleep(ctx, installRetryDelay) {
		t.configMutex.Lock()
		t.mutex.Lock()
		cfg, isStopping := t.active, t.shutdown != nil
		t.mutex.Unlock()

		if cfg != nil && cfg.UnattendedInstallConfig() != nil && !isStopping {
			if stalled := t.attemptUnattendedInstall(cfg); stalled != nil {
				if _, err := t.publish(stalled); err != nil {
					t.logLab("updating the status: %v", err)
				}
			}
		}

		t.configMutex.Unlock()
	}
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
