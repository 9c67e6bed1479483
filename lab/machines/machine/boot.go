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
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"golang.org/x/mod/semver"
	"google.golang.org/grpc"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/kubelet"
)

// boot is one run of Talos on a machine, from startup to shutdown. It holds all the state that a
// reboot loses.
type boot struct {
	*Machine

	id       string
	system   system // the running Talos, from the disk or the boot media
	device   string // the system disk's path, or "" if Talos is not installed
	lostDisk string // the name of the disk that the lose-disk fault has removed
	runDir   string
	faults   map[Fault]bool // the faults that were active at startup

	state       state.State // the resources that `talosctl get` reads
	events      events
	localServer *grpc.Server
	localConn   *grpc.ClientConn

	firstConfig chan config.Provider // receives the config that ends maintenance mode
	sequences   chan *sequence
	kexec       bool // the next boot skips the firmware

	// configuring is held while a config is applied or reverted. Lock it before b.applying.
	configuring sync.Mutex
	revertTimer *time.Timer // reverts a config that was applied in try mode
	bootHalted  atomic.Bool // a boot task failed, so only the API runs

	// applying is held while services are started, stopped or changed.
	applying                      sync.Mutex
	stopControlPlane, stopKubelet func()
	isDisconnected                bool

	mutex             sync.Mutex
	stage             runtime.MachineStage
	shutdown          *sequence                  // nil until a sequence is requested
	active            config.Provider            // nil in maintenance mode
	controlPlane      *controlplane.ControlPlane // nil on a worker
	kubelet           *kubelet.Kubelet
	servicesStartedAt time.Time
	modules           map[string]bool // loaded kernel modules

	// installing is held while the installer runs.
	installing sync.Mutex
}

func newBoot(m *Machine, installed installation) (*boot, error) {
	m.mutex.Lock()
	faults := maps.Clone(m.faults)
	m.mutex.Unlock()

	b := &boot{
		Machine:          m,
		faults:           faults,
		id:               uuid.NewString(),
		device:           installed.Device,
		runDir:           filepath.Join(m.disk.dir, "run"),
		system:           m.bootMedia,
		firstConfig:      make(chan config.Provider, 1),
		sequences:        make(chan *sequence, 1),
		stage:            runtime.MachineStageBooting,
		stopControlPlane: func() {},
		stopKubelet:      func() {},
		modules:          map[string]bool{},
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

	b.logKernel("Talos %s booting", b.system.Version)

	return b, errors.Join(b.publishMachine(), b.serveLocally())
}

func (b *boot) logDir() string { return filepath.Join(b.runDir, "log") }

// bootedWithFault reports whether a fault was active at startup and has not been cleared.
func (b *boot) bootedWithFault(fault Fault) bool { return b.faults[fault] && b.hasFault(fault) }

// talosAtLeast reports whether the running Talos is a minor version, such as "v1.13", or newer.
func (b *boot) talosAtLeast(minor string) bool {
	return semver.Compare(semver.MajorMinor(b.system.Version), minor) >= 0
}

// config returns the active machine config, or nil in maintenance mode.
func (b *boot) config() config.Provider {
	b.mutex.Lock()
	defer b.mutex.Unlock()

	return b.active
}

func (b *boot) hostname() string {
	if configured := b.config().NetworkHostnameConfig(); configured != nil &&
		configured.Hostname() != "" {
		name, _, _ := strings.Cut(configured.Hostname(), ".")

		return name
	}

	return "talos-" + strings.ReplaceAll(b.Address.String(), ".", "-")
}

func (b *boot) isControlPlane() bool {
	cfg := b.config()

	return cfg != nil && cfg.Machine().Type().IsControlPlane()
}

// run runs Talos until a shutdown sequence completes or ctx is canceled. Without a config on disk,
// it starts in maintenance mode.
func (b *boot) run(ctx context.Context) error {
	cfg, err := b.disk.config()
	if err != nil {
		return err
	}

	if cfg != nil {
		data, err := cfg.Bytes()
		// Talos retries forever, and never starts its API.
		if err = errors.Join(err, b.checkDocumentKinds(data)); err != nil {
			b.logLab("cannot load the machine config: %v", err)
			<-ctx.Done()

			return nil
		}
	}

	ctx, cancel := context.WithCancel(ctx)

	var background sync.WaitGroup

	background.Go(func() { b.runStatusLoop(ctx) })
	background.Go(func() { b.runManifestLoop(ctx) })

	defer func() {
		b.configuring.Lock()
		b.cancelRevert()
		b.configuring.Unlock()
		b.stopServices()
		cancel()
		background.Wait()
		stopGracefully(b.localServer)
		_ = b.localConn.Close()
	}()

	if cfg == nil {
		b.setStage(runtime.MachineStageMaintenance)
	} else if err := b.startServices(cfg); err != nil {
		return err
	}

	// Start the API last, so that a configured node never appears to be in maintenance mode.
	background.Go(func() { b.serveAPI(ctx) })

	return b.handleRequests(ctx)
}

// handleRequests starts the services when the first config arrives, and returns after a shutdown.
func (b *boot) handleRequests(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case cfg := <-b.firstConfig:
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

// logKernel appends a line to the log that `talosctl dmesg` shows.
func (b *boot) logKernel(format string, args ...any) {
	now, text := time.Now().Format(time.RFC3339Nano), fmt.Sprintf(format, args...)
	b.appendLog("machined", fmt.Sprintf("user: warning: [%s]: [talos] %s", now, text))
}

func (b *boot) appendLog(name, line string) {
	file, err := os.OpenFile(
		filepath.Join(b.logDir(), name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600,
	)
	if err != nil {
		return
	}
	defer file.Close()

	fmt.Fprintln(file, line)
}

// configVersion returns the version of the Talos resource from which a static pod is rendered.
func (b *boot) configVersion(staticPod string) string {
	resourceType := map[string]string{
		k8s.APIServerID:         k8s.APIServerConfigType,
		k8s.ControllerManagerID: k8s.ControllerManagerConfigType,
		k8s.SchedulerID:         k8s.SchedulerConfigType,
	}

	return b.resourceVersion(k8s.ControlPlaneNamespaceName, resourceType[staticPod], staticPod)
}
