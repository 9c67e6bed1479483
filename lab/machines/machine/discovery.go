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
func (t *runningTalos) syncDiscovery() error {
	self := &member{
		clusterID: clusterID(t.config()),
		node:      cluster.NewMember(cluster.NamespaceName, strings.ToLower(t.hostname())),
	}
	spec := self.node.TypedSpec()
	spec.Hostname = t.hostname()
	spec.Addresses = []netip.Addr{t.Address}
	spec.MachineType = t.config().Machine().Type()
	spec.OperatingSystem = fmt.Sprintf("Talos (%s)", t.build.Version)

	if !t.isInMaintenanceOrStopping() {
		t.setDiscoveryMember(self)
	}

	var (
		members []resource.Resource
		servers []netip.Addr
	)

	for _, m := range t.lab.Machines() {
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

	_, err := t.publish(endpoints)
	return errors.Join(err, t.publishNodeStatus(),
		t.replaceResources(cluster.NewMember(cluster.NamespaceName, "").Metadata(), members))
}

// publishNodeStatus mirrors the Kubernetes Node once the kubelet has registered it.
func (t *runningTalos) publishNodeStatus() (err error) {
	node := t.kubernetesNode()
	if node == nil {
		return nil
	}

	// Talos treats this file as evidence that the node has joined the cluster.
	certificate := filepath.Join(t.disk.ephemeral(), "lib/kubelet/pki/kubelet-client-current.pem")
	if _, statErr := os.Stat(certificate); statErr != nil {
		err = t.writeToDisk(func() error { return writeAtomically(certificate, nil) })
	}

	status := k8s.NewNodeStatus(k8s.NamespaceName, node.Name)
	*status.TypedSpec() = k8s.NodeStatusSpec{
		Nodename:      node.Name,
		NodeReady:     nodeIsReady(node),
		Unschedulable: node.Spec.Unschedulable,
		Labels:        node.Labels,
		Annotations:   node.Annotations,
	}

	_, publishErr := t.publish(status)

	return errors.Join(err, publishErr)
}

// discoveryMember returns the machine's discovery record, or nil if it has none.
func (m *Machine) discoveryMember() *member {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	return m.member
}

func (m *Machine) setDiscoveryMember(record *member) {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	m.member = record
}

// isEtcdTooOld reports whether this node runs Talos before 1.14 and no other control plane node
// does. A cluster in which every member has Talos 1.14's etcd rejects older ones.
func (t *runningTalos) isEtcdTooOld() bool {
	return !t.talosAtLeast("v1.14") &&
		!slices.ContainsFunc(t.otherClusterNodes(), func(other *runningTalos) bool {
			return other.isControlPlane() && !other.talosAtLeast("v1.14")
		})
}

// peers returns the addresses of the other reachable control plane nodes.
func (t *runningTalos) peers() []netip.Addr {
	var peers []netip.Addr

	for _, other := range t.otherClusterNodes() {
		if other.isControlPlane() && !other.hasFault(faultNetworkDown) {
			peers = append(peers, other.Address)
		}
	}

	return peers
}
