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
func (t *runningTalos) requestSequence(s sequence) string {
	s.actor = uuid.NewString()

	t.mutex.Lock()
	defer t.mutex.Unlock()

	switch {
	case t.shutdown == nil:
		t.shutdown = &s
		t.sequences <- &s
	case s.name == "reboot" && t.shutdown.name == "reboot":
		// A second reboot request replaces the first.
		t.shutdown.actor, t.shutdown.kexec = s.actor, s.kexec
	default: // as in Talos, the call succeeds and only an event reports the conflict
		t.logLab("%s sequence not started: locked by %s", s.name, t.shutdown.name)
		t.events.publish("", &machine.SequenceEvent{
			Sequence: s.name,
			Error: &common.Error{
				Code: common.Code_LOCKED, Message: "sequence not started: locked",
			},
		})
	}

	return s.actor
}

// runSequence shuts the node down. If a step fails, Talos reverts a pending upgrade and reboots.
func (t *runningTalos) runSequence(ctx context.Context, s *sequence) error {
	t.setStage(s.stage)
	t.logKernel("%s sequence", s.name)

	if !controlplane.Sleep(ctx, shutdownDuration) {
		return nil
	}

	t.setAvailable(false)

	if err := t.runSequenceSteps(ctx, s); err != nil {
		t.logKernel("%s sequence failed: %v", s.name, err)
		t.logLab("%s failed: %v", s.name, err)
		t.events.publish(t.actor(), &machine.SequenceEvent{
			Sequence: s.name,
			Error: &common.Error{
				Code: common.Code_FATAL, Message: "sequence failed: " + err.Error(),
			},
		})

		return t.revertUpgrade()
	}

	if s.powersOff {
		return errPoweredOff
	}

	t.mutex.Lock()
	defer t.mutex.Unlock()

	t.kexec = s.kexec && !t.build.isSecureBoot()

	return nil
}

func (t *runningTalos) runSequenceSteps(ctx context.Context, s *sequence) error {
	if s.beforeStop != nil {
		if err := s.beforeStop(ctx); err != nil {
			return err
		}
	}

	t.events.publish(t.actor(), &machine.TaskEvent{
		Task: "stopAllServices", Action: machine.TaskEvent_START,
	})
	t.stopServices()

	next, err := t.disk.installation()
	upgradePending := err == nil && next.Active != nil && *next.Active != t.build

	if upgradePending && t.consumeFault(faultBusyVolume) {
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
func (t *runningTalos) actor() string {
	t.mutex.Lock()
	defer t.mutex.Unlock()

	return t.shutdown.actor
}

// revertUpgrade undoes an upgrade that was installed but not yet booted.
func (t *runningTalos) revertUpgrade() error {
	installed, err := t.disk.installation()
	if err != nil || installed.Active == nil || installed.Previous == nil ||
		*installed.Active == t.build {
		return err
	}

	installed.Active, installed.Previous = installed.Previous, installed.Active

	return t.disk.setInstallation(installed)
}
