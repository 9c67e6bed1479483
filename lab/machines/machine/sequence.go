package machine

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/siderolabs/talos/pkg/machinery/api/common"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"

	"phoebe.dev/lab/machines/controlplane"
)

// errPoweredOff ends a boot after which the machine stays off.
var errPoweredOff = errors.New("powered off")

// sequence is a Talos operation that ends a boot: install, upgrade, reboot or reset.
type sequence struct {
	name  string
	stage runtime.MachineStage
	actor string // the ID that links events to the request
	// beforeStop and afterStop run before and after the services are stopped. Both are optional.
	beforeStop func(context.Context) error
	afterStop  func() error
	// powersOff leaves the machine off instead of rebooting it.
	powersOff bool
	// kexec skips the firmware when rebooting.
	kexec bool
}

// requestSequence starts a sequence unless one is running, and returns its events' actor ID.
func (b *boot) requestSequence(s sequence) string {
	s.actor = uuid.NewString()

	b.mutex.Lock()
	defer b.mutex.Unlock()

	switch {
	case b.shutdown == nil:
		b.shutdown = &s
		b.sequences <- &s
	case s.name == "reboot" && b.shutdown.name == "reboot":
		// A second reboot request replaces the first.
		b.shutdown.actor, b.shutdown.kexec = s.actor, s.kexec
	default: // as in Talos, the call succeeds and only an event reports the conflict
		b.logLab("%s sequence not started: locked by %s", s.name, b.shutdown.name)
		b.events.publish("", &machine.SequenceEvent{
			Sequence: s.name,
			Error: &common.Error{
				Code: common.Code_LOCKED, Message: "sequence not started: locked",
			},
		})
	}

	return s.actor
}

// runSequence shuts the node down. If a step fails, Talos reverts a pending upgrade and reboots.
func (b *boot) runSequence(ctx context.Context, s *sequence) error {
	b.setStage(s.stage)
	b.logKernel("%s sequence", s.name)

	if !controlplane.Sleep(ctx, shutdownDuration) {
		return nil
	}

	b.setAvailable(false)

	if err := b.runSequenceSteps(ctx, s); err != nil {
		b.logKernel("%s sequence failed: %v", s.name, err)
		b.logLab("%s failed: %v", s.name, err)
		b.events.publish(b.actor(), &machine.SequenceEvent{
			Sequence: s.name,
			Error: &common.Error{
				Code: common.Code_FATAL, Message: "sequence failed: " + err.Error(),
			},
		})

		return b.revertUpgrade()
	}

	if s.powersOff {
		return errPoweredOff
	}

	b.mutex.Lock()
	defer b.mutex.Unlock()

	b.kexec = s.kexec && !b.system.isSecureBoot()

	return nil
}

func (b *boot) runSequenceSteps(ctx context.Context, s *sequence) error {
	if s.beforeStop != nil {
		if err := s.beforeStop(ctx); err != nil {
			return err
		}
	}

	b.events.publish(b.actor(), &machine.TaskEvent{
		Task: "stopAllServices", Action: machine.TaskEvent_START,
	})
	b.stopServices()

	next, err := b.disk.installation()
	upgradePending := err == nil && next.Active != nil && *next.Active != b.system

	if upgradePending && b.consumeFault(faultBusyVolume) {
		return errors.New(
			`error running phase 9 in ` + s.name +
				` sequence: task 1/1: failed, volume "EPHEMERAL" is still in use`,
		)
	}

	if s.afterStop != nil {
		return s.afterStop()
	}

	return nil
}

// actor returns the actor ID of the running sequence.
func (b *boot) actor() string {
	b.mutex.Lock()
	defer b.mutex.Unlock()

	return b.shutdown.actor
}

// revertUpgrade undoes an upgrade that was installed but not yet booted.
func (b *boot) revertUpgrade() error {
	installed, err := b.disk.installation()
	if err != nil || installed.Active == nil || installed.Previous == nil ||
		*installed.Active == b.system {
		return err
	}

	installed.Active, installed.Previous = installed.Previous, installed.Active

	return b.disk.setInstallation(installed)
}
