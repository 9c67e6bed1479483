// Package machine simulates Talos machines and their API, from maintenance mode to a reset. It uses
// packages controlplane and kubelet for the Kubernetes side of a node.
package machine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/siderolabs/crypto/x509"
	"github.com/siderolabs/talos/pkg/machinery/config"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/factory"
)

// LabOptions are the settings that all machines of a lab share.
type LabOptions struct {
	// Dir holds a folder for each machine.
	Dir string
	// EnsureKubernetes returns the folder of a Kubernetes version's executables.
	EnsureKubernetes func(ctx context.Context, version string) (folder string, err error)
	// Factory provides the installer images.
	Factory *factory.Factory
	// Log receives a line for each machine event, such as a boot or an injected fault.
	Log func(format string, args ...any)
}

// Lab is a set of machines on one simulated network.
type Lab struct {
	options LabOptions

	mutex    sync.Mutex
	machines []*Machine
}

// NewLab creates a lab without machines.
func NewLab(options LabOptions) *Lab {
	return &Lab{options: options}
}

// Options describe one machine.
type Options struct {
	// Name identifies the machine in the lab. It is also its hostname, unless its config sets one.
	Name string
	// Address is the machine's loopback address.
	Address netip.Addr
	// Arch is the CPU architecture: amd64 or arm64.
	Arch string
	// Talos is the version of the boot media, which runs until Talos is installed.
	Talos string
	// Hardware names a model in hardware.yaml. Empty selects the default model.
	Hardware string
	// Disk is the node's install disk selector, such as {"serial": "S1"}. The default model gets a
	// disk that matches it.
	Disk map[string]string
}

// Add creates a machine and powers it on. It reuses the disk of an earlier run with the same name.
func (l *Lab) Add(options Options) (*Machine, error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	if !options.Address.IsLoopback() {
		return nil, fmt.Errorf(
			"machine %s: %s is not a loopback address, which the lab requires", options.Name,
			options.Address,
		)
	}

	hardware, err := LoadHardware(options.Hardware)
	if err != nil {
		return nil, err
	}

	schematic, err := l.options.Factory.Submit(hardware.Schematic)
	if err != nil {
		return nil, err
	}

	m := &Machine{
		Options:   options,
		bootMedia: talosBuild{Version: options.Talos, Schematic: schematic},
		hardware:  hardware,
		lab:       l,
		disk:      disk{filepath.Join(l.options.Dir, options.Name)},
		faults:    map[Fault]bool{},
	}
	if err := errors.Join(m.preinstall(), os.MkdirAll(m.disk.dir, 0o700)); err != nil {
		return nil, err
	}

	l.machines = append(l.machines, m)
	m.powerOn()

	return m, nil
}

// Machines returns the machines in the order in which they were added.
func (l *Lab) Machines() []*Machine {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	return slices.Clone(l.machines)
}

// Close powers all machines off, and waits for their processes to exit.
func (l *Lab) Close() {
	var group sync.WaitGroup
	for _, m := range l.Machines() {
		group.Go(m.powerOff)
	}

	group.Wait()
}

// otherClusterNodes returns the other running nodes of this node's cluster.
func (t *runningTalos) otherClusterNodes() []*runningTalos {
	var others []*runningTalos

	for _, m := range t.lab.Machines() {
		if other := m.currentTalos(); other != nil && other != t &&
			sameCluster(t.config(), other.config()) {
			others = append(others, other)
		}
	}

	return others
}

// sameCluster reports whether two configs share a cluster ID and at least one Kubernetes CA. One is
// enough, so that this stays true during a CA rotation.
func sameCluster(a, b config.Provider) bool {
	return a != nil && b != nil && clusterID(a) == clusterID(b) &&
		slices.ContainsFunc(kubernetesCAs(a), func(ca []byte) bool {
			return containsCA(kubernetesCAs(b), ca)
		})
}

func containsCA(all [][]byte, ca []byte) bool {
	return slices.ContainsFunc(all, func(other []byte) bool {
		return bytes.Equal(bytes.TrimSpace(ca), bytes.TrimSpace(other))
	})
}

// machineCAs returns the PEM certificates of the CAs that the Talos API trusts.
func machineCAs(cfg config.Provider) [][]byte {
	all := [][]byte{cfg.Machine().Security().IssuingCA().Crt}
	for _, ca := range cfg.Machine().Security().AcceptedCAs() {
		all = append(all, ca.Crt)
	}

	return all
}

func clusterID(cfg config.Provider) string {
	if identity := cfg.DiscoveryIdentityConfig(); identity != nil {
		return identity.ClusterID()
	}

	return ""
}

func kubernetesCAs(cfg config.Provider) [][]byte {
	var all [][]byte
	for _, ca := range cfg.K8sAPIServerCAConfig().AcceptedCAs() {
		all = append(all, ca.Crt)
	}

	return all
}

// machineCA returns the CA that signs the node's API certificate. Only control plane nodes have its
// key, so it returns nil for a worker while none of them is running.
func (t *runningTalos) machineCA() *x509.PEMEncodedCertificateAndKey {
	cfg := t.config()

	for _, m := range t.lab.Machines() {
		other := m.currentTalos()
		if other == nil || other.config() == nil || clusterID(other.config()) != clusterID(cfg) {
			continue
		}

		ca := other.config().Machine().Security().IssuingCA()
		if ca != nil && len(ca.Key) > 0 && containsCA(machineCAs(cfg), ca.Crt) {
			return ca
		}
	}

	return nil
}

// healthyAPIServerNode returns a node that serves Kubernetes, preferably this one, or nil.
func (t *runningTalos) healthyAPIServerNode() *runningTalos {
	if t.servesKubernetes() {
		return t
	}

	for _, other := range t.otherClusterNodes() {
		if other.servesKubernetes() {
			return other
		}
	}

	return nil
}

// kubernetesClient returns a client for user that connects to any healthy API server.
func (t *runningTalos) kubernetesClient(user controlplane.User) (*controlplane.Client, error) {
	server := t.healthyAPIServerNode()
	if server == nil {
		return nil, errors.New("no API server is available")
	}

	return controlplane.NewClient(
		server.config(), user, func(ctx context.Context) (net.Conn, error) {
			server := t.healthyAPIServerNode()
			if server == nil {
				return nil, errors.New("no API server is available")
			}

			port := uint16(server.config().K8sAPIServerConfig().APIPort())

			return (&net.Dialer{}).DialContext(
				ctx, "tcp", netip.AddrPortFrom(server.Address, port).String(),
			)
		},
	)
}
