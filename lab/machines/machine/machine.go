package machine

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/endpoint"
)

const (
	// shutdownDuration is how long the API stays up after a reboot request.
	shutdownDuration = 400 * time.Millisecond
	// kexecDuration and firmwareDuration are the boot delays with and without kexec.
	kexecDuration    = 100 * time.Millisecond
	firmwareDuration = time.Second
	pollPeriod       = 200 * time.Millisecond
)

// Machine is a simulated computer. It holds the state that survives reboots.
type Machine struct {
	Options

	bootMedia talosBuild
	hardware  Hardware
	lab       *Lab
	disk      disk
	// powerMutex serializes powerOn and powerOff.
	powerMutex sync.Mutex
	cancel     context.CancelFunc
	stopped    chan struct{}

	nextKubeletLifetime atomic.Int64 // a time.Duration, set by faultKubeletDies

	mutex           sync.Mutex
	current         *runningTalos // nil while the machine is off, or in its firmware
	stage           string
	faults          map[Fault]bool
	boots, upgrades int
	wasAvailable    bool
	outages         []Outage
	member          *member // its record in the discovery service, if any
}

// Outage is a period in which a node was unavailable to its cluster.
type Outage struct {
	// Since is when it began to shut down, or lost power, its network or its etcd process.
	Since time.Time `json:"since"`
	// Until is when it was running again, with a healthy etcd if it has one. It is nil until then.
	Until *time.Time `json:"until,omitempty"`
}

func (m *Machine) powerOn() {
	m.powerMutex.Lock()
	defer m.powerMutex.Unlock()

	if m.stopped != nil {
		select {
		case <-m.stopped: // a reset has powered it off
		default:
			return
		}
	}

	var ctx context.Context

	ctx, m.cancel = context.WithCancel(context.Background())
	stopped := make(chan struct{})
	m.stopped = stopped

	go func() {
		defer close(stopped)

		err := m.run(ctx)

		m.setStage("off")

		if err != nil && ctx.Err() == nil {
			m.logLab("failed: %v", err)
		}
	}()
}

// replaceDisk power-cycles the machine with a new disk. The disk has the given Talos version
// installed, or is empty if version is "".
func (m *Machine) replaceDisk(version string) error {
	var next installation

	if version != "" {
		build, err := parseInstallerImage(emptySchematicInstaller + version)
		if err != nil {
			return err
		}

		before, _ := m.disk.installation()
		next = installation{Device: cmp.Or(before.Device, "/dev/sda"), Active: &build}
	}

	m.powerOff()

	err := errors.Join(m.disk.wipe(), m.disk.setInstallation(next))

	m.powerOn()

	return err
}

// powerOff cuts the power, and waits for the machine's processes to exit.
func (m *Machine) powerOff() {
	m.powerMutex.Lock()
	defer m.powerMutex.Unlock()

	m.setAvailable(false)

	if m.cancel != nil {
		m.cancel()
		<-m.stopped
	}
}

// run boots the machine, and again after each reboot, until it is powered off.
func (m *Machine) run(ctx context.Context) error {
	for kexec := false; m.waitForBoot(ctx, kexec); {
		installed, err := m.loadInstallation()
		if err != nil {
			return err
		}

		t, err := newRunningTalos(m, installed)
		if err != nil {
			return err
		}

		m.setCurrentTalos(t)
		err = t.run(ctx)
		m.setCurrentTalos(nil)

		if errors.Is(err, errPoweredOff) || ctx.Err() != nil {
			return nil
		}

		if err != nil {
			return err
		}

		kexec = t.kexec
	}

	return nil
}

// waitForBoot waits for the boot delay, and for as long as a fault prevents booting. It returns
// false if ctx is canceled.
func (m *Machine) waitForBoot(ctx context.Context, kexec bool) bool {
	m.setStage("booting")

	delay := m.duration(firmwareDuration, realisticFirmwareDuration)
	if kexec {
		delay = kexecDuration
	}

	for controlplane.Sleep(ctx, delay) {
		if !m.hasFault(faultBootFails) && (kexec || !m.hasFault(faultColdBootFails)) {
			return true
		}
	}

	return false
}

// loadInstallation returns what to boot, after applying the faults that change the disk.
func (m *Machine) loadInstallation() (installation, error) {
	if m.consumeFault(faultWipeOnBoot) {
		if err := m.disk.wipe(); err != nil {
			return installation{}, err
		}
	}

	installed, err := m.disk.installation()
	if err != nil || installed.Previous == nil || !m.consumeFault(faultFallback) {
		return installed, err
	}

	installed.Active, installed.Previous = installed.Previous, installed.Active

	return installed, m.disk.setInstallation(installed)
}

func (m *Machine) setCurrentTalos(t *runningTalos) {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	m.current = t
	if t != nil {
		m.boots++
	}
}

// currentTalos returns the running Talos, or nil while the machine is off or in its firmware.
func (m *Machine) currentTalos() *runningTalos {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	return m.current
}

func (m *Machine) setStage(stage string) {
	m.mutex.Lock()
	before := m.stage
	m.stage = stage
	m.mutex.Unlock()

	if stage != before {
		m.logLab("%s", stage)
	}
}

// setAvailable records the start or end of an outage. Time before a node first ran does not count.
func (m *Machine) setAvailable(available bool) {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	now := time.Now()
	last := len(m.outages) - 1
	inOutage := last >= 0 && m.outages[last].Until == nil

	switch {
	case available && inOutage:
		m.outages[last].Until = &now
	case available:
		m.wasAvailable = true
	case m.wasAvailable && !inOutage:
		m.outages = append(m.outages, Outage{Since: now})
	}
}

// logLab writes a line about this machine to the simulator's log.
func (m *Machine) logLab(format string, args ...any) {
	m.lab.options.Log("%s: "+format, append([]any{m.Name}, args...)...)
}

// Snapshot is a machine's state, as the simulator's control API reports it.
type Snapshot struct {
	Name         string `json:"name"`
	Address      string `json:"address"`
	Stage        string `json:"stage"`
	TalosVersion string `json:"talosVersion,omitempty"`
	BootID       string `json:"bootID,omitempty"`
	Configured   bool   `json:"configured"`
	// Boots, Upgrades and Outages cover the time since the lab was started.
	Boots    int      `json:"boots"`
	Upgrades int      `json:"upgrades"`
	Outages  []Outage `json:"outages"`
	// CrashLoop is set while etcd or a static pod cannot start.
	CrashLoop *controlplane.CrashLoop `json:"crashLoop,omitempty"`
	// Ignored names the parts of its config that are too new for the simulator.
	Ignored []string `json:"ignored,omitempty"`
}

// Snapshot returns the machine's current state.
func (m *Machine) Snapshot() Snapshot {
	m.mutex.Lock()
	t := m.current
	s := Snapshot{
		Name:     m.Name,
		Address:  m.Address.String(),
		Stage:    m.stage,
		Boots:    m.boots,
		Upgrades: m.upgrades,
		Outages:  append([]Outage{}, m.outages...),
	}
	m.mutex.Unlock()

	cfg, err := m.disk.config()
	s.Configured = cfg != nil && err == nil
	s.Ignored = ignoredIn(cfg)

	if t != nil {
		s.BootID, s.TalosVersion = t.bootID, t.build.Version

		if controlPlane, _ := t.controlPlaneAndKubelet(); controlPlane != nil {
			s.CrashLoop = controlPlane.CrashLoop()
		}
	}

	return s
}

// Backend describes the machine as a target for the cluster endpoint.
func (m *Machine) Backend() endpoint.Backend {
	backend := endpoint.Backend{Address: m.Address}
	if t := m.currentTalos(); t != nil && t.config() != nil && !m.hasFault(faultNetworkDown) {
		backend.Config, backend.APIServing = t.config(), t.servesKubernetes()
		backend.HasLink = t.hasLink
		backend.NewClient = func() (*controlplane.Client, error) {
			return t.kubernetesClient(controlplane.Admin)
		}
	}

	return backend
}
