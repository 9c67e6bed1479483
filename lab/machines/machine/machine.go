package machine

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/endpoint"
)

const (
	// shutdownTime is how long a machine still answers after it was asked to reboot.
	shutdownTime = 400 * time.Millisecond
	// kexecTime and firmwareTime are how long the two ways to the next operating system take.
	kexecTime    = 100 * time.Millisecond
	firmwareTime = time.Second
	pollPeriod   = 200 * time.Millisecond
)

// Machine is the hardware: it keeps its disk, and boots whenever it has power.
type Machine struct {
	Options

	medium system
	made   Hardware
	lab    *Lab
	disk   disk
	// switching is held while the machine is switched on or off.
	switching sync.Mutex
	cancel    context.CancelFunc
	stopped   chan struct{}

	mutex           sync.Mutex
	current         *boot // nil while the machine is off, or in its firmware
	stage           string
	faults          map[Fault]bool
	boots, upgrades int
	wasNode         bool
	absences        []Absence
	member          *member
}

// Absence is a time in which the cluster missed the machine.
type Absence struct {
	// Since is when its services began to stop, or its network or its etcd was lost.
	Since time.Time `json:"since"`
	// Until is when it ran again, a control plane node with its etcd member; nil while it is away.
	Until *time.Time `json:"until,omitempty"`
}

func (m *Machine) powerOn() {
	m.switching.Lock()
	defer m.switching.Unlock()

	if m.stopped != nil {
		select {
		case <-m.stopped: // a reset has switched it off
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
			m.log("failed: %v", err)
		}
	}()
}

// exchangeDisk switches the machine off and on, with an empty disk, or one on which a version of Talos was installed.
func (m *Machine) exchangeDisk(version string) error {
	var next installation

	if version != "" {
		used, err := systemIn(plainInstaller + version)
		if err != nil {
			return err
		}

		before, _ := m.disk.installation()
		next = installation{Device: cmp.Or(before.Device, "/dev/sda"), Active: &used}
	}

	m.powerOff()

	err := errors.Join(m.disk.wipe(), m.disk.setInstallation(next))

	m.powerOn()

	return err
}

// powerOff cuts the power, and waits until nothing runs any more.
func (m *Machine) powerOff() {
	m.switching.Lock()
	defer m.switching.Unlock()

	m.setPresent(false)

	if m.cancel != nil {
		m.cancel()
		<-m.stopped
	}
}

// run boots again and again until the power is cut or the node has switched itself off.
func (m *Machine) run(ctx context.Context) error {
	for pause := firmwareTime; ; {
		m.setStage("booting")

		if !controlplane.Sleep(ctx, pause) {
			return nil
		}

		if m.has("no-return") || pause == firmwareTime && m.has("no-firmware-boot") {
			continue
		}

		if m.use("empty") {
			if err := m.disk.wipe(); err != nil {
				return err
			}
		}

		installed, err := m.disk.installation()
		if err != nil {
			return err
		}

		if installed.Previous != nil && m.use("fallback") {
			installed.Active, installed.Previous = installed.Previous, installed.Active
			if err := m.disk.setInstallation(installed); err != nil {
				return err
			}
		}

		b, err := newBoot(m, installed)
		if err != nil {
			return err
		}

		m.setBoot(b)
		err = b.run(ctx)

		m.setBoot(nil)

		if errors.Is(err, errHalted) || ctx.Err() != nil {
			return nil
		}

		if err != nil {
			return err
		}

		pause = firmwareTime
		if b.kexec {
			pause = kexecTime
		}
	}
}

func (m *Machine) setBoot(b *boot) {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	m.current = b
	if b != nil {
		m.boots++
	}
}

// booted is the operating system that runs; nil while none does.
func (m *Machine) booted() *boot {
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
		m.log("%s", stage)
	}
}

// setPresent notes when the cluster began to miss the machine, and when it had it back.
func (m *Machine) setPresent(present bool) {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	now := time.Now()
	last := len(m.absences) - 1
	isAway := last >= 0 && m.absences[last].Until == nil

	switch {
	case present && isAway:
		m.absences[last].Until = &now
	case present:
		m.wasNode = true
	case m.wasNode && !isAway:
		m.absences = append(m.absences, Absence{Since: now})
	}
}

func (m *Machine) log(format string, args ...any) {
	m.lab.options.Log("%s: "+format, append([]any{m.Name}, args...)...)
}

// Snapshot is how a machine is now.
type Snapshot struct {
	Name         string `json:"name"`
	Address      string `json:"address"`
	Stage        string `json:"stage"`
	TalosVersion string `json:"talosVersion,omitempty"`
	BootID       string `json:"bootID,omitempty"`
	Configured   bool   `json:"configured"`
	// Boots, Upgrades and Absences are those since the lab was started.
	Boots    int       `json:"boots"`
	Upgrades int       `json:"upgrades"`
	Absences []Absence `json:"absences"`
	// CrashLoop is set while etcd or a static pod cannot start.
	CrashLoop *controlplane.CrashLoop `json:"crashLoop,omitempty"`
}

// Snapshot tells how the machine is.
func (m *Machine) Snapshot() Snapshot {
	m.mutex.Lock()
	b := m.current
	s := Snapshot{
		Name: m.Name, Address: m.Address.String(), Stage: m.stage, Boots: m.boots, Upgrades: m.upgrades, Absences: append([]Absence{}, m.absences...),
	}
	m.mutex.Unlock()

	cfg, err := m.disk.config()
	s.Configured = cfg != nil && err == nil

	if b != nil {
		s.BootID, s.TalosVersion = b.id, b.system.Version

		if plane, _ := b.running(); plane != nil {
			s.CrashLoop = plane.CrashLoop()
		}
	}

	return s
}

// Backend is the machine as the cluster's endpoint sees it.
func (m *Machine) Backend() endpoint.Backend {
	backend := endpoint.Backend{Address: m.Address}
	if b := m.booted(); b != nil && b.config() != nil && !m.has("drop") {
		backend.Config, backend.APIServing = b.config(), b.servesKubernetes()
		backend.Access = func() (*controlplane.Client, error) { return b.access(controlplane.Admin) }
	}

	return backend
}
