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

// runningTalos is one boot of Talos on a machine, from startup to shutdown. It holds all the state
// that a reboot loses.
type runningTalos struct {
	*Machine

	bootID         string
	build          talosBuild // from the disk or the boot media
	systemDiskPath string     // the system disk's path, or "" if Talos is not installed
	runDir         string
	faults         map[Fault]bool // the injected faults that were active at startup

	state       state.State // the resources that `talosctl get` reads
	events      events
	controllers failingControllers
	localServer *grpc.Server
	localConn   *grpc.ClientConn

	firstConfig chan config.Provider // receives the config that ends maintenance mode
	sequences   chan *sequence       // receives an install, upgrade, reboot or reset request
	kexec       bool                 // the next boot skips the firmware

	// configMutex is held while a config is applied or reverted. Lock it before t.servicesMutex.
	configMutex sync.Mutex
	revertTimer *time.Timer // reverts a config that was applied in try mode
	installErr  error       // why the unattended installer has failed, if that is final in this boot
	bootHalted  atomic.Bool // a boot task failed, so only the API runs

	// servicesMutex is held while services are started, stopped or changed.
	servicesMutex                 sync.Mutex
	stopControlPlane, stopKubelet func()
	isDisconnected                bool // a network outage is being simulated
	awaitsNodeIP                  bool // the kubelet has not started, because it has no address

	mutex             sync.Mutex
	stage             runtime.MachineStage
	shutdown          *sequence                  // nil until a sequence is requested
	active            config.Provider            // nil in maintenance mode
	controlPlane      *controlplane.ControlPlane // nil on a worker
	kubelet           *kubelet.Kubelet
	servicesStartedAt time.Time
	modules           map[string]bool // loaded kernel modules

	// statusMutex is held while the resources of the services are updated, and guards etcdHealthyAt.
	statusMutex   sync.Mutex
	etcdHealthyAt time.Time

	// installMutex is held while the installer runs.
	installMutex sync.Mutex

	// mountMutex is held during writeToDisk. No other mutex is locked under it.
	mountMutex  sync.Mutex
	isUnmounted bool // a reset has begun to wipe the disk
}

func newRunningTalos(m *Machine, installed installation) (*runningTalos, error) {
	m.mutex.Lock()
	faults := maps.Clone(m.faults)
	m.mutex.Unlock()

	t := &runningTalos{
		Machine:          m,
		faults:           faults,
		bootID:           uuid.NewString(),
		systemDiskPath:   installed.Device,
		runDir:           filepath.Join(m.disk.dir, "run"),
		build:            m.bootMedia,
		firstConfig:      make(chan config.Provider, 1),
		sequences:        make(chan *sequence, 1),
		stage:            runtime.MachineStageBooting,
		stopControlPlane: func() {},
		stopKubelet:      func() {},
		modules:          map[string]bool{},
	}
	if installed.Active != nil {
		t.build = *installed.Active
	}

	if err := errors.Join(os.RemoveAll(t.runDir), os.MkdirAll(t.logDir(), 0o700)); err != nil {
		return nil, err
	}

	var err error
	if t.state, err = newState(t.servedTypes()); err != nil {
		return nil, err
	}

	t.logKernel("Talos %s booting", t.build.Version)

	return t, errors.Join(t.publishMachineResources(), t.serveLocally())
}

func (t *runningTalos) logDir() string { return filepath.Join(t.runDir, "log") }

// bootedWithFault reports whether a fault was active at startup and has not been cleared.
func (t *runningTalos) bootedWithFault(fault Fault) bool {
	return t.faults[fault] && t.hasFault(fault)
}

// talosAtLeast reports whether the running Talos is at least the given minor version ("v1.13").
func (t *runningTalos) talosAtLeast(minor string) bool {
	return semver.Compare(semver.MajorMinor(t.build.Version), minor) >= 0
}

// config returns the active machine config, or nil in maintenance mode.
func (t *runningTalos) config() config.Provider {
	t.mutex.Lock()
	defer t.mutex.Unlock()

	return t.active
}

func (t *runningTalos) hostname() string {
	if configured := t.config().NetworkHostnameConfig(); configured != nil &&
		configured.Hostname() != "" {
		name, _, _ := strings.Cut(configured.Hostname(), ".")

		return name
	}

	// As DHCP or cloud-init would, the lab offers the name that the machine was declared with.
	return strings.TrimSuffix(t.Name, "-"+t.Address.String())
}

func (t *runningTalos) isControlPlane() bool {
	cfg := t.config()

	return cfg != nil && cfg.Machine().Type().IsControlPlane()
}

// run runs Talos until a shutdown sequence completes or ctx is canceled. Without a config on disk,
// it starts in maintenance mode.
func (t *runningTalos) run(ctx context.Context) error {
	cfg, err := t.disk.config()
	if err != nil {
		return err
	}

	if cfg != nil {
		data, err := cfg.Bytes()
		if err == nil {
			_, err = t.parseConfig(data)
		}

		// Talos retries forever, and never starts its API.
		if err != nil {
			t.logLab("cannot load the machine config: %v", err)
			<-ctx.Done()

			return nil
		}
	}

	ctx, cancel := context.WithCancel(ctx)

	var background sync.WaitGroup

	background.Go(func() { t.runStatusLoop(ctx) })
	background.Go(func() { t.runManifestLoop(ctx) })
	background.Go(func() { t.retryInstallLoop(ctx) })

	defer func() {
		t.configMutex.Lock()
		t.cancelRevert()
		t.configMutex.Unlock()
		t.stopServices()
		cancel()
		background.Wait()
		stopGracefully(t.localServer)
		_ = t.localConn.Close()
	}()

	if cfg == nil {
		t.setStage(runtime.MachineStageMaintenance)
	} else if err := t.startServices(cfg); err != nil {
		return err
	}

	// Start the API last, so that a configured node never appears to be in maintenance mode.
	background.Go(func() { t.serveAPI(ctx) })

	return t.handleRequests(ctx)
}

// handleRequests starts the services when the first config arrives, and returns after a shutdown.
func (t *runningTalos) handleRequests(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case cfg := <-t.firstConfig:
			// Talos lists a persistent config after an apply, but not after a boot from the disk.
			if err := errors.Join(t.publishPersistentConfig(cfg), t.startServices(cfg)); err != nil {
				return err
			}
		case s := <-t.sequences:
			return t.runSequence(ctx, s)
		}
	}
}

func (t *runningTalos) setStage(stage runtime.MachineStage) {
	t.mutex.Lock()
	t.stage = stage
	t.mutex.Unlock()
	t.Machine.setStage(stage.String())
}

func (t *runningTalos) isStage(stage runtime.MachineStage) bool {
	t.mutex.Lock()
	defer t.mutex.Unlock()

	return t.stage == stage
}

// logKernel appends a line to the log that `talosctl dmesg` shows.
func (t *runningTalos) logKernel(format string, args ...any) {
	now, text := time.Now().Format(time.RFC3339Nano), fmt.Sprintf(format, args...)
	t.appendLog("machined", fmt.Sprintf("user: warning: [%s]: [talos] %s", now, text))
}

func (t *runningTalos) appendLog(name, line string) {
	file, err := os.OpenFile(
		filepath.Join(t.logDir(), name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600,
	)
	if err != nil {
		return
	}
	defer file.Close()

	fmt.Fprintln(file, line)
}

// configVersion returns the version of the Talos resource from which a static pod is rendered.
func (t *runningTalos) configVersion(staticPod string) string {
	resourceType := map[string]string{
		k8s.APIServerID:         k8s.APIServerConfigType,
		k8s.ControllerManagerID: k8s.ControllerManagerConfigType,
		k8s.SchedulerID:         k8s.SchedulerConfigType,
	}

	return t.resourceVersion(k8s.ControlPlaneNamespaceName, resourceType[staticPod], staticPod)
}
