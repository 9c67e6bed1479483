// Package controlplane runs a Talos control plane node's processes from its machine config: a real
// etcd, kube-apiserver, kube-controller-manager and kube-scheduler on a loopback address.
package controlplane

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
)

// Options describe one control plane node.
type Options struct {
	// Dir survives reboots; etcd's data is in Dir/etcd.
	Dir string
	// RunDir holds this boot's certificates and configuration files.
	RunDir string
	// LogDir holds one log file per program.
	LogDir string

	Hostname string
	Address  netip.Addr
	Config   config.Config
	// EnsureKubernetes returns the folder of a Kubernetes version's executables. It stands in for
	// an image pull. etcd is found on PATH.
	EnsureKubernetes func(ctx context.Context, version string) (folder string, err error)
	// Peers returns the addresses of the cluster's other running control plane nodes.
	Peers func() []netip.Addr
	// IsEtcdTooOld reports whether the peers would reject this node's etcd version. Optional.
	IsEtcdTooOld func() bool
	// ConfigVersion returns the value of a static pod's talos.dev/config-version annotation.
	ConfigVersion func(staticPod string) string

	// ReportsMembership runs etcd as Talos 1.15 does. The fields below apply only then, and are
	// optional.
	ReportsMembership bool
	// MembershipChanged is called after each change of [ControlPlane.Membership].
	MembershipChanged func()
	// PullImage pulls etcd's image.
	PullImage func(ctx context.Context, image string) error
}

// ControlPlane supervises etcd and the static pods of one node.
type ControlPlane struct {
	Options

	etcd        *etcd
	membership  *membership // nil up to Talos 1.14
	components  []*component
	stopEtcd    context.CancelFunc
	etcdStopped chan struct{}

	mutex  sync.Mutex // guards stopEtcd
	config atomic.Pointer[config.Config]
}

// New prepares the node's folders and certificates. Nothing is started yet.
func New(options Options) (*ControlPlane, error) {
	if ca := options.Config.K8sAPIServerCAConfig().IssuingCA(); ca == nil || len(ca.Key) == 0 {
		return nil, fmt.Errorf(
			"%s: the Kubernetes CA's private key is missing: expected a control plane config",
			options.Hostname,
		)
	}

	for _, dir := range []string{
		options.RunDir, options.LogDir, filepath.Join(options.Dir, "etcd"),
	} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}

	c := &ControlPlane{Options: options, stopEtcd: func() {}, etcdStopped: make(chan struct{})}

	var err error
	if c.etcd, err = newEtcd(c); err != nil {
		return nil, fmt.Errorf("etcd of %s: %w", options.Hostname, err)
	}

	if options.ReportsMembership {
		c.membership = newMembership(c.etcd)
	}

	c.components = newComponents(c)

	return c, c.Update(options.Config)
}

// Run runs all programs until ctx is canceled. etcd stops last, because the API server writes to it
// while shutting down.
func (c *ControlPlane) Run(ctx context.Context) {
	etcdContext, stopEtcd := context.WithCancel(context.WithoutCancel(ctx))

	c.mutex.Lock()
	c.stopEtcd = stopEtcd
	c.mutex.Unlock()

	go func() {
		defer close(c.etcdStopped)

		if c.membership != nil {
			c.membership.run(etcdContext)
		} else {
			c.etcd.run(etcdContext)
		}
	}()

	var pods sync.WaitGroup
	for _, component := range c.components {
		pods.Go(func() { component.run(ctx) })
	}

	pods.Wait()
	stopEtcd()
	<-c.etcdStopped
}

// Update restarts the static pods that cfg changes, and since Talos 1.15 also etcd. An older etcd uses
// cfg only at its next start.
func (c *ControlPlane) Update(cfg config.Config) error {
	c.config.Store(&cfg)

	if c.membership != nil {
		if err := c.etcd.writeCertificates(cfg); err != nil {
			return fmt.Errorf("etcd: %w", err)
		}

		c.membership.restartIfOutdated()
	}

	// If Talos cannot render the pods, the old ones keep running, and after a boot there are none.
	if CheckAuditPolicy(cfg) != nil {
		return nil
	}

	pods := make([]*renderedPod, len(c.components))

	for i, component := range c.components {
		var err error
		if pods[i], err = component.render(cfg); err != nil {
			return fmt.Errorf("%s: %w", component.name, err)
		}
	}

	for i, component := range c.components {
		component.update(pods[i])
	}

	return nil
}

// AwaitOutdatedPods waits until the processes that Update replaces have exited. One that ignores
// SIGTERM is killed after a second.
func (c *ControlPlane) AwaitOutdatedPods() {
	for _, component := range c.components {
		for component.isStoppingOutdated() {
			time.Sleep(stopGrace / 50)
		}
	}
}

func (c *ControlPlane) activeConfig() config.Config { return *c.config.Load() }

// EtcdStatus returns the status of the etcd service.
func (c *ControlPlane) EtcdStatus() Status { return c.etcd.currentStatus() }

// StaticPodStatuses returns the status of each enabled static pod.
func (c *ControlPlane) StaticPodStatuses() []Status {
	var statuses []Status

	for _, component := range c.components {
		if component.desiredPod() != nil {
			statuses = append(statuses, component.currentStatus())
		}
	}

	return statuses
}

// StaticPods returns the pods that the machine config enables.
func (c *ControlPlane) StaticPods() []Pod {
	var pods []Pod

	for _, component := range c.components {
		if declared := component.desiredPod(); declared != nil {
			pods = append(pods, declared.Pod)
		}
	}

	return pods
}

// Pause suspends or resumes all programs. Connections to a suspended one open, but then hang.
func (c *ControlPlane) Pause(paused bool) {
	c.etcd.pause(paused)

	for _, component := range c.components {
		component.pause(paused)
	}
}

// LeaveEtcd removes the node's etcd member and deletes its data, as a graceful reset does. It
// returns [ErrLastMember] if there is no other member.
func (c *ControlPlane) LeaveEtcd(ctx context.Context) error {
	if c.membership != nil {
		return c.membership.whileLeaving(func() error { return c.leaveAndWipe(ctx) })
	}

	return c.leaveAndWipe(ctx)
}

func (c *ControlPlane) leaveAndWipe(ctx context.Context) error {
	if err := c.etcd.leave(ctx); err != nil {
		return err
	}

	c.mutex.Lock()
	c.stopEtcd()
	c.mutex.Unlock()
	<-c.etcdStopped

	return c.etcd.wipe()
}

// ImageTag returns the tag of an image reference, such as "v1.37.3", or "" if it has none.
func ImageTag(image string) string {
	image, _, _ = strings.Cut(image, "@")
	_, tag, _ := strings.Cut(image[strings.LastIndex(image, "/")+1:], ":")

	return tag
}

// Errors returned by Bootstrap and LeaveEtcd.
var (
	ErrNotReady = errors.New("etcd is not ready yet")
	ErrLeft     = errors.New(
		"etcd member left the cluster, the machine should be rebooted to join the cluster back",
	)
	ErrAlreadyExists = errors.New("etcd data directory is not empty")
	ErrLastMember    = errors.New("the last etcd member cannot leave the cluster")
)

// ToLoopback maps an IPv4 address into 127.0.0.0/8: 10.60.0.10 becomes 127.60.0.10. IPv6 addresses
// are returned unchanged.
func ToLoopback(address netip.Addr) netip.Addr { return withFirstOctet(address, 127) }

// PodAddress maps a node's loopback address into 10.0.0.0/8 for its host network pods, because
// Kubernetes rejects loopback addresses as Service endpoints.
func PodAddress(loopback netip.Addr) netip.Addr { return withFirstOctet(loopback, 10) }

func withFirstOctet(address netip.Addr, octet byte) netip.Addr {
	if !address.Is4() {
		return address
	}

	octets := address.As4()
	octets[0] = octet

	return netip.AddrFrom4(octets)
}
