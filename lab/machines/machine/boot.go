package machine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cosi-project/runtime/pkg/state"
	"github.com/google/uuid"
	"github.com/siderolabs/talos/pkg/machinery/api/common"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"github.com/siderolabs/talos/pkg/machinery/resources/v1alpha1"
	"golang.org/x/mod/semver"
	"google.golang.org/grpc"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/kubelet"
)

// boot is the operating system from one start to the next. What is not on the disk is lost with it.
type boot struct {
	*Machine

	id     string
	system system // what runs: the installed Talos, or the installation medium's
	device string // the disk with Talos's partitions; empty where there is none
	lost   string // the disk that is missing
	runDir string
	faults map[Fault]bool // those of the machine when it booted
	state  state.State
	events events
	inner  *grpc.Server
	local  *grpc.ClientConn

	applied   chan config.Provider // the first machine config, which ends maintenance mode
	sequences chan *sequence
	kexec     bool // the next boot goes past the firmware

	// configuring is held while a config is applied or reverted, and is taken before applying.
	configuring sync.Mutex
	revertTimer *time.Timer
	bootHalted  atomic.Bool

	// applying is held while services are started, stopped or changed.
	applying               sync.Mutex
	stopPlane, stopKubelet func()
	isCut                  bool

	mutex   sync.Mutex
	stage   runtime.MachineStage
	ending  *sequence                  // what ends the boot; nil while nothing does
	active  config.Provider            // nil in maintenance mode
	plane   *controlplane.ControlPlane // nil on a worker
	kubelet *kubelet.Kubelet
	started time.Time // when the services began to start
	modules map[string]bool

	installing sync.Mutex
}

func newBoot(m *Machine, installed installation) (*boot, error) {
	m.mutex.Lock()
	faults := maps.Clone(m.faults)
	m.mutex.Unlock()

	b := &boot{
		Machine: m, faults: faults, id: uuid.NewString(), device: installed.Device, runDir: filepath.Join(m.disk.dir, "run"),
		system:  m.medium,
		applied: make(chan config.Provider, 1), sequences: make(chan *sequence, 1), stage: runtime.MachineStageBooting,
		stopPlane: func() {}, stopKubelet: func() {}, modules: map[string]bool{},
	}
	if installed.Active != nil {
		b.system = *installed.Active
	}

	if err := errors.Join(os.RemoveAll(b.runDir), os.MkdirAll(b.logDir(), 0o700)); err != nil {
		return nil, err
	}

	var err error
	if b.state, err = newState(); err != nil {
		return nil, err
	}

	b.logf("Talos %s booting", b.system.Version)

	return b, errors.Join(b.describeMachine(), b.serveLocally())
}

func (b *boot) logDir() string { return filepath.Join(b.runDir, "log") }

// suffers tells of a fault that begins with a boot.
func (b *boot) suffers(fault Fault) bool { return b.faults[fault] && b.has(fault) }

// since tells whether the Talos that runs is of a minor version, such as v1.13, or newer.
func (b *boot) since(minor string) bool {
	return semver.Compare(semver.MajorMinor(b.system.Version), minor) >= 0
}

// config is the machine config in force; nil in maintenance mode.
func (b *boot) config() config.Provider {
	b.mutex.Lock()
	defer b.mutex.Unlock()

	return b.active
}

func (b *boot) hostname() string {
	if stated := b.config().NetworkHostnameConfig(); stated != nil && stated.Hostname() != "" {
		name, _, _ := strings.Cut(stated.Hostname(), ".")

		return name
	}

	return "talos-" + strings.ReplaceAll(b.Address.String(), ".", "-")
}

func (b *boot) isControlPlane() bool {
	cfg := b.config()

	return cfg != nil && cfg.Machine().Type().IsControlPlane()
}

// run is the life of the system: maintenance mode until there is a machine config, then the node.
func (b *boot) run(ctx context.Context) error {
	cfg, err := b.disk.config()
	if err != nil {
		return err
	}

	if cfg != nil {
		data, err := cfg.Bytes()
		if err = errors.Join(err, b.knows(data)); err != nil { // Talos tries again for ever, without an API
			b.log("cannot read its configuration: %v", err)
			<-ctx.Done()

			return nil
		}
	}

	ctx, cancel := context.WithCancel(ctx)

	var background sync.WaitGroup

	background.Go(func() { b.followServices(ctx) })
	background.Go(func() { b.followManifests(ctx) })

	defer func() {
		b.configuring.Lock()
		b.cancelRevert()
		b.configuring.Unlock()
		b.stopServices()
		cancel()
		background.Wait()
		stop(b.inner)
		_ = b.local.Close() // nothing is sent any more
	}()

	if cfg == nil {
		b.setStage(runtime.MachineStageMaintenance)
	} else if err := b.startServices(cfg); err != nil {
		return err
	}

	background.Go(func() { b.serveAPI(ctx) }) // as who it is now: a node is never seen in maintenance mode

	for {
		select {
		case <-ctx.Done():
			return nil
		case cfg := <-b.applied:
			if err := b.startServices(cfg); err != nil {
				return err
			}
		case s := <-b.sequences:
			return b.runSequence(ctx, s)
		}
	}
}

func (b *boot) setStage(stage runtime.MachineStage) {
	b.mutex.Lock()
	b.stage = stage
	b.mutex.Unlock()
	b.Machine.setStage(stage.String())
}

func (b *boot) isStage(stage runtime.MachineStage) bool {
	b.mutex.Lock()
	defer b.mutex.Unlock()

	return b.stage == stage
}

// startServices makes the machine a node.
func (b *boot) startServices(cfg config.Provider) error {
	b.applying.Lock()
	defer b.applying.Unlock()

	if err := errors.Join(b.disk.setConfig(cfg), b.persist(cfg), os.MkdirAll(b.disk.ephemeral(), 0o700)); err != nil {
		return err
	}

	if err := checkUserFiles(cfg); err != nil {
		b.haltBoot(err)
	}

	if _, err := b.setConfig(cfg); err != nil || b.bootHalted.Load() {
		return err
	}

	b.mutex.Lock()
	b.started = time.Now()
	b.mutex.Unlock()
	b.setStage(runtime.MachineStageBooting)

	if b.isControlPlane() {
		plane, err := controlplane.New(controlplane.Options{
			Dir: filepath.Join(b.disk.ephemeral(), "lib"), RunDir: filepath.Join(b.runDir, "controlplane"), LogDir: b.logDir(),
			Hostname: b.hostname(), Address: b.Address, Config: cfg, Kubernetes: b.lab.options.Kubernetes, Peers: b.peers, Outdated: b.isOutdated, ConfigVersion: b.configVersion,
		})
		if err != nil {
			return fmt.Errorf("control plane: %w", err)
		}

		b.mutex.Lock()
		b.plane = plane
		b.mutex.Unlock()
		b.stopPlane = background(plane.Run)
	}

	b.startKubelet()

	return nil
}

// running is nil for the control plane on a worker, and for both in maintenance mode.
func (b *boot) running() (*controlplane.ControlPlane, *kubelet.Kubelet) {
	b.mutex.Lock()
	defer b.mutex.Unlock()

	return b.plane, b.kubelet
}

func (b *boot) startKubelet() {
	options := kubelet.Options{
		Hostname: strings.ToLower(b.hostname()), Address: b.Address, Config: b.config(),
		BootID: b.id, TalosVersion: b.system.Version, Arch: b.Arch, LogDir: b.logDir(), Access: b.access,
		LosesDevice: func() bool { return b.suffers("lose-device") }, DriversFail: func() bool { return b.suffers("driver-fails") },
	}
	if plane, _ := b.running(); plane != nil {
		options.StaticPods = func() []controlplane.Status { return plane.Statuses()[1:] }
	}

	started := kubelet.New(options)

	b.mutex.Lock()
	b.kubelet = started
	b.mutex.Unlock()

	stop := background(started.Run)
	if started.CheckFlags() != nil {
		b.stopKubelet = stop

		return
	}

	service := v1alpha1.NewService("kubelet") // talosctl rotate-ca waits until it has started again
	service.TypedSpec().Running, service.TypedSpec().Healthy = true, true

	if _, err := b.put(service); err != nil {
		b.logf("kubelet: %v", err)
	}

	b.stopKubelet = func() {
		stop()

		if err := b.remove(service); err != nil {
			b.logf("kubelet: %v", err)
		}
	}
}

func (b *boot) stopServices() {
	b.applying.Lock()
	defer b.applying.Unlock()

	b.stopKubelet()

	if plane, _ := b.running(); plane != nil {
		plane.Pause(false) // a program that is held cannot end
	}

	b.stopPlane()
}

// background runs something until the function that it returns is called, which waits for its end.
func background(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})

	go func() {
		defer close(done)

		run(ctx)
	}()

	return func() {
		cancel()
		<-done
	}
}

// applyLive brings a changed machine config into force without a reboot.
func (b *boot) applyLive(cfg config.Provider) error {
	b.applying.Lock()
	defer b.applying.Unlock()

	changesKubelet, err := b.setConfig(cfg)
	if err != nil {
		return err
	}

	plane, started := b.running()
	if started == nil { // the boot has not reached the services
		return nil
	}

	if plane != nil {
		if err := plane.Update(cfg); err != nil {
			return fmt.Errorf("control plane: %w", err)
		}
	}

	if changesKubelet && !b.isCut {
		b.stopKubelet()
		b.startKubelet()
	} else {
		started.Update(cfg)
	}

	return nil
}

var errHalted = errors.New("switched off")

// sequence ends the boot.
type sequence struct {
	name  string
	stage runtime.MachineStage
	actor string
	// first runs while the services do, and last after all of them have stopped.
	first func(context.Context) error
	last  func() error
	// halts: the machine switches itself off instead of starting again.
	halts bool
	// kexec: the machine starts again without its firmware.
	kexec bool
}

// submit asks for a sequence, and returns the ID by which clients know its events.
func (b *boot) submit(s sequence) string {
	s.actor = uuid.NewString()

	b.mutex.Lock()
	defer b.mutex.Unlock()

	switch {
	case b.ending == nil:
		b.ending = &s
		b.sequences <- &s
	case s.name == "reboot" && b.ending.name == "reboot": // the second takes over the first
		b.ending.actor, b.ending.kexec = s.actor, s.kexec
	default: // as in Talos the caller hears nothing of it
		b.log("%s sequence not started: locked by %s", s.name, b.ending.name)
		b.events.publish("", &machine.SequenceEvent{
			Sequence: s.name, Error: &common.Error{Code: common.Code_LOCKED, Message: "sequence not started: locked"},
		})
	}

	return s.actor
}

// runSequence ends the boot also where it fails: then Talos takes back an installation that was never booted.
func (b *boot) runSequence(ctx context.Context, s *sequence) error {
	b.setStage(s.stage)
	b.logf("%s sequence", s.name)

	if !controlplane.Sleep(ctx, shutdownTime) {
		return nil
	}

	b.setPresent(false)

	if err := b.perform(ctx, s); err != nil {
		b.logf("%s sequence failed: %v", s.name, err)
		b.log("%s failed: %v", s.name, err)
		b.events.publish(b.actor(), &machine.SequenceEvent{
			Sequence: s.name, Error: &common.Error{Code: common.Code_FATAL, Message: "sequence failed: " + err.Error()},
		})

		return b.revert()
	}

	if s.halts {
		return errHalted
	}

	b.mutex.Lock()
	defer b.mutex.Unlock()

	b.kexec = s.kexec && !b.system.isSecureBoot()

	return nil
}

func (b *boot) perform(ctx context.Context, s *sequence) error {
	if s.first != nil {
		if err := s.first(ctx); err != nil {
			return err
		}
	}

	b.events.publish(b.actor(), &machine.TaskEvent{Task: "stopAllServices", Action: machine.TaskEvent_START})
	b.stopServices()

	if next, err := b.disk.installation(); err == nil && next.Active != nil && *next.Active != b.system && b.use("busy-volume") {
		return errors.New(`error running phase 9 in ` + s.name + ` sequence: task 1/1: failed, volume "EPHEMERAL" is still in use`)
	}

	if s.last != nil {
		return s.last()
	}

	return nil
}

// actor is who asked last for what ends the boot.
func (b *boot) actor() string {
	b.mutex.Lock()
	defer b.mutex.Unlock()

	return b.ending.actor
}

// revert has the machine boot what runs now instead of what was installed since.
func (b *boot) revert() error {
	installed, err := b.disk.installation()
	if err != nil || installed.Active == nil || installed.Previous == nil || *installed.Active == b.system {
		return err
	}

	installed.Active, installed.Previous = installed.Previous, installed.Active

	return b.disk.setInstallation(installed)
}

// logf writes a line into what `talosctl dmesg` shows.
func (b *boot) logf(format string, args ...any) {
	now, text := time.Now().Format(time.RFC3339Nano), fmt.Sprintf(format, args...)
	b.appendLog("machined", fmt.Sprintf("user: warning: [%s]: [talos] %s", now, text))
}

func (b *boot) appendLog(name, line string) {
	file, err := os.OpenFile(filepath.Join(b.logDir(), name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return
	}
	defer file.Close()

	fmt.Fprintln(file, line)
}

func (b *boot) configVersion(staticPod string) string {
	ofType := map[string]string{
		k8s.APIServerID: k8s.APIServerConfigType, k8s.ControllerManagerID: k8s.ControllerManagerConfigType, k8s.SchedulerID: k8s.SchedulerConfigType,
	}

	return b.version(k8s.ControlPlaneNamespaceName, ofType[staticPod], staticPod)
}
