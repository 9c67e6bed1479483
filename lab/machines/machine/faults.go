package machine

import (
	"fmt"
	"slices"
	"strings"

	"phoebe.dev/lab/machines/kubelet"
)

// Fault is something that goes wrong with a machine when it is told to.
type Fault string

// Faults are all faults, each with a sentence for a person.
var Faults = []struct{ Fault, What string }{
	{"off", "switched off"},
	{"on", "switched on"},
	{"wipe", "switched off, given an empty disk, and switched on"},
	{"used@<version>", "the same with a disk on which plain Talos is installed, without configuration and data: used@v1.13.3"},
	{"drop", "its network is cut: neither its API nor its etcd and API server answer, until it is mended"},
	{"interrupt-install", "the power is cut while Talos is installed on it, and comes back; used up by that installation"},
	{"no-return", "does not come back from its next reboot, until it is mended"},
	{"fallback", "its next boot is of the system before the last upgrade; used up by that boot"},
	{"empty", "comes back from its next reboot with an empty disk; used up by that boot"},
	{"refuse-pull", "Talos cannot pull the image for an installation or an upgrade, until it is mended"},
	{"installer-fails", "the installer of its next upgrade fails, and it runs on; used up by that"},
	{"no-firmware-boot", "does not come back from a boot through its firmware, as after a power cut, until it is mended"},
	{"busy-volume", "its first shutdown after an installation fails, and it comes back with the Talos that it had; used up by that"},
	{"lose-disk", "from its next boot on a disk is missing that is not the system's, until it is mended"},
	{"lose-device", "from its next boot on its Node has no " + kubelet.Device + ", until it is mended"},
	{"driver-fails", "from its next boot on pods of DaemonSets are not ready on it, but for the network's, until it is mended"},
	{"mend", "all of the above is ended, and the machine switched on"},
}

// Fault has something go wrong with the machine, or mends it.
func (m *Machine) Fault(fault Fault) error {
	m.log("fault: %s", fault)

	kind, version, _ := strings.Cut(string(fault), "@")
	switch kind {
	case "off":
		m.powerOff()
	case "on":
		m.powerOn()
	case "wipe", "used":
		return m.exchangeDisk(version)
	case "mend":
		m.mutex.Lock()
		clear(m.faults)
		m.mutex.Unlock()
		m.powerOn()

		if b := m.booted(); b != nil {
			return b.describeMachine() // its disks are back
		}
	default:
		if !slices.ContainsFunc(Faults, func(one struct{ Fault, What string }) bool { return one.Fault == string(fault) }) {
			return fmt.Errorf("no fault is called %q: `phoebe lab fault --list` shows all", fault)
		}

		m.mutex.Lock()
		m.faults[fault] = true
		m.mutex.Unlock()
	}

	return nil
}

func (m *Machine) has(fault Fault) bool {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	return m.faults[fault]
}

// use tells whether the machine had a fault that is used up by that.
func (m *Machine) use(fault Fault) bool {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	had := m.faults[fault]
	delete(m.faults, fault)

	return had
}
