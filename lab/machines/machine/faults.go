package machine

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"phoebe.dev/lab/machines/kubelet"
)

// Fault names a failure or an action that can be injected into a machine.
type Fault string

// Actions, which take effect once and immediately.
const (
	FaultOff      Fault = "off"
	FaultOn       Fault = "on"
	faultWipe     Fault = "wipe"
	faultUsedDisk Fault = "used"
	faultClear    Fault = "clear"
)

// Failures, which stay active until they are cleared or, if marked "once" below, triggered.
const (
	faultNetworkDown      Fault = "drop"
	faultAPIHangs         Fault = "hang"
	faultInterruptInstall Fault = "interrupt-install"
	faultBootFails        Fault = "boot-fails"
	faultColdBootFails    Fault = "cold-boot-fails"
	faultFallback         Fault = "fallback"
	faultWipeOnBoot       Fault = "wipe-on-boot"
	faultRefusePull       Fault = "refuse-pull"
	faultSlowPull         Fault = "slow-pull"
	faultRealisticTimes   Fault = "realistic-times"
	faultNoKubeletImage   Fault = "no-kubelet-image"
	faultInstallerFails   Fault = "installer-fails"
	faultBusyVolume       Fault = "busy-volume"
	faultLoseDisk         Fault = "lose-disk"
	faultLoseDevice       Fault = "lose-device"
	faultDaemonSetsFail   Fault = "driver-fails"
	faultNoGuestChannel   Fault = "no-guest-channel"
	faultKubeletDies      Fault = "kubelet-dies"
)

// FaultInfo is one line of `npm run lab -- fault --list`.
type FaultInfo struct {
	Name        Fault
	Description string
}

// Faults lists every fault. A failure lasts until it is cleared, unless it is marked "once".
var Faults = []FaultInfo{
	{FaultOff, "power the machine off"},
	{FaultOn, "power the machine on"},
	{faultWipe, "power-cycle it with an empty disk"},
	{
		faultUsedDisk + "@<version>",
		"power-cycle it with Talos installed but no config: used@v1.13.3",
	},
	{
		faultNetworkDown,
		"the network is down: the Talos API refuses connections, etcd and Kubernetes hang",
	},
	{faultAPIHangs, "new connections to the Talos API time out; etcd and Kubernetes keep running"},
	{faultInterruptInstall, "a power cut interrupts the next installation (once)"},
	{faultBootFails, "the machine does not come back from a reboot"},
	{faultColdBootFails, "the machine does not come back from a power cycle; kexec still works"},
	{faultFallback, "the next boot falls back to the Talos from before the last upgrade (once)"},
	{faultWipeOnBoot, "the disk is empty at the next boot (once)"},
	{faultRefusePull, "image pulls fail, so Talos cannot be installed or upgraded"},
	{faultSlowPull, "pulling an image that the node does not have takes 20 seconds"},
	{faultRealisticTimes, "a pull takes 30 seconds, an upgrade's installer 25, and the firmware 60"},
	{faultNoKubeletImage, "the registry has no kubelet image, so another version cannot start"},
	{faultInstallerFails, "the installer of the next upgrade or unattended install fails (once)"},
	{faultBusyVolume, "the shutdown after an upgrade fails, so Talos reverts the upgrade (once)"},
	{faultLoseDisk, "after the next boot, a data disk is missing"},
	{faultLoseDevice, "after the next boot, the Node has no " + kubelet.Device},
	{faultDaemonSetsFail, "after the next boot, DaemonSet pods other than the CNI's are not ready"},
	{faultNoGuestChannel, "after the next boot, the QEMU guest agent waits for its device"},
	{
		faultKubeletDies + "@<time>",
		"its next kubelet crash-loops after a while (once): kubelet-dies@20s",
	},
	{faultClear, "clear all faults and power the machine on"},
}

// InjectFault applies one of [Faults] to the machine. It returns an error for an unknown name.
func (m *Machine) InjectFault(fault Fault) error {
	m.logLab("fault: %s", fault)

	kind, value, _ := strings.Cut(string(fault), "@")
	if (Fault(kind) == faultUsedDisk || Fault(kind) == faultKubeletDies) != (value != "") {
		return fmt.Errorf("invalid fault %q: used needs a version, as in used@v1.13.3, "+
			"kubelet-dies a time, as in kubelet-dies@20s, and other faults take none", fault)
	}

	switch Fault(kind) {
	case FaultOff:
		m.powerOff()
	case FaultOn:
		m.powerOn()
	case faultWipe, faultUsedDisk:
		return m.replaceDisk(value)
	case faultKubeletDies:
		lifetime, err := time.ParseDuration(value)
		if err != nil || lifetime <= 0 {
			return fmt.Errorf("invalid fault %q: expected a time such as 20s", fault)
		}

		m.nextKubeletLifetime.Store(int64(lifetime))
	case faultClear:
		m.mutex.Lock()
		clear(m.faults)
		m.mutex.Unlock()
		m.nextKubeletLifetime.Store(0)
		m.powerOn()

		if t := m.currentTalos(); t != nil {
			return t.publishMachineResources() // restores a lost disk
		}
	default:
		if !slices.ContainsFunc(Faults, func(info FaultInfo) bool { return info.Name == fault }) {
			return fmt.Errorf("unknown fault %q: run `npm run lab -- fault --list`", fault)
		}

		m.mutex.Lock()
		m.faults[fault] = true
		m.mutex.Unlock()
	}

	return nil
}

func (m *Machine) hasFault(fault Fault) bool {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	return m.faults[fault]
}

// The durations with faultRealisticTimes.
const (
	realisticPullDuration      = 30 * time.Second
	realisticInstallerDuration = 25 * time.Second
	realisticFirmwareDuration  = 60 * time.Second
)

// duration returns how long an operation takes: realistic with faultRealisticTimes, or else usual.
func (m *Machine) duration(usual, realistic time.Duration) time.Duration {
	if m.hasFault(faultRealisticTimes) {
		return realistic
	}

	return usual
}

// consumeFault clears a one-time fault, and reports whether it was active.
func (m *Machine) consumeFault(fault Fault) bool {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	wasActive := m.faults[fault]
	delete(m.faults, fault)

	return wasActive
}
