package machine

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/siderolabs/talos/pkg/machinery/resources/cluster"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
)

// member is a machine's record in the simulated discovery service. Only a reset removes it.
type member struct {
	clusterID string
	node      *cluster.Member
}

// syncDiscovery registers the node with the discovery service, and publishes the cluster's members,
// its control plane endpoints and the node's own status.
func (b *boot) syncDiscovery() error {
	self := &member{
		clusterID: clusterID(b.config()),
		node:      cluster.NewMember(cluster.NamespaceName, strings.ToLower(b.hostname())),
	}
	spec := self.node.TypedSpec()
	spec.Hostname = b.hostname()
	spec.Addresses = []netip.Addr{b.Address}
	spec.MachineType = b.config().Machine().Type()
	spec.OperatingSystem = fmt.Sprintf("Talos (%s)", b.system.Version)

	if !b.isOutOfService() {
		b.setMember(self)
	}

	var (
		members []resource.Resource
		servers []netip.Addr
	)

	for _, m := range b.lab.Machines() {
		record := m.discoveryMember()

		if record != nil && record.clusterID == self.clusterID {
			members = append(members, record.node.DeepCopy())

			if record.node.TypedSpec().MachineType.IsControlPlane() {
				servers = append(servers, m.Address)
			}
		}
	}

	endpoints := k8s.NewEndpoint(
		k8s.ControlPlaneNamespaceName, k8s.ControlPlaneDiscoveredEndpointsID,
	)
	endpoints.TypedSpec().Addresses = servers

	_, err := b.publish(endpoints)
	return errors.Join(err, b.publishNodeStatus(),
		b.replaceAll(cluster.NewMember(cluster.NamespaceName, "").Metadata(), members))
}

// publishNodeStatus mirrors the Kubernetes Node once the kubelet has registered it.
func (b *boot) publishNodeStatus() (err error) {
	node := b.kubernetesNode()
	if node == nil {
		return nil
	}

	// Talos treats this file as evidence that the node has joined the cluster.
	certificate := filepath.Join(b.disk.ephemeral(), "lib/kubelet/pki/kubelet-client-current.pem")
	if _, statErr := os.Stat(certificate); statErr != nil {
		err = writeAtomically(certificate, nil)
	}

	status := k8s.NewNodeStatus(k8s.NamespaceName, node.Name)
	*status.TypedSpec() = k8s.NodeStatusSpec{
		Nodename:      node.Name,
		NodeReady:     nodeIsReady(node),
		Unschedulable: node.Spec.Unschedulable,
		Labels:        node.Labels,
		Annotations:   node.Annotations,
	}

	_, publishErr := b.publish(status)

	return errors.Join(err, publishErr)
}

// discoveryMember returns the machine's discovery record, or nil if it has none.
func (m *Machine) discoveryMember() *member {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	return m.member
}

func (m *Machine) setMember(record *member) {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	m.member = record
}

// isEtcdTooOld reports whether this node runs Talos before 1.14 and no other control plane node
// does. A cluster in which every member has Talos 1.14's etcd rejects older ones.
func (b *boot) isEtcdTooOld() bool {
	// clusterOf lists this node first.
	return !b.talosAtLeast("v1.14") &&
		!slices.ContainsFunc(b.lab.clusterOf(b)[1:], func(other *boot) bool {
			return other.isControlPlane() && !other.talosAtLeast("v1.14")
		})
}

// peers returns the addresses of the other reachable control plane nodes.
func (b *boot) peers() []netip.Addr {
	var peers []netip.Addr

	// Skip this node, which is listed first, and nodes that simulate dropped network traffic.
	for _, other := range b.lab.clusterOf(b)[1:] {
		if other.isControlPlane() && !other.hasFault(faultDrop) {
			peers = append(peers, other.Address)
		}
	}

	return peers
}
