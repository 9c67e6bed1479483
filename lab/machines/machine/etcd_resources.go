package machine

// The resources of Talos 1.15's etcd controllers. The Talos library lacks most of their types, so
// they are declared here, with the YAML keys and protobuf numbers that clients expect.

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"strings"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/cosi-project/runtime/pkg/resource/meta"
	"github.com/siderolabs/protoenc"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/resources/etcd"

	"phoebe.dev/lab/machines/controlplane"
)

type membershipStatus struct {
	Phase    controlplane.Phase `yaml:"phase" protobuf:"1"`
	MemberID string             `yaml:"memberID,omitempty" protobuf:"2"`
	Error    string             `yaml:"error,omitempty" protobuf:"3"`
}

// The lab has no nodes of the type init, so their two fields stay false.
type membershipSpec struct {
	Name          string       `yaml:"name" protobuf:"1"`
	Addresses     []netip.Addr `yaml:"advertisedAddresses" protobuf:"2"`
	IsManual      bool         `yaml:"manualInitialCluster" protobuf:"3"`
	IsInitNode    bool         `yaml:"initNode" protobuf:"4"`
	AutoBootstrap bool         `yaml:"autoBootstrap" protobuf:"5"`
}

type launchSpec struct {
	State          string   `yaml:"initialClusterState" protobuf:"1"`
	InitialCluster string   `yaml:"initialCluster,omitempty" protobuf:"2"`
	PeerURLs       []string `yaml:"initialAdvertisePeerURLs,omitempty" protobuf:"3"`
}

type bootstrapRequest struct {
	Recovers      bool `yaml:"recoverFromSnapshot" protobuf:"1"`
	SkipHashCheck bool `yaml:"recoverSkipHashCheck" protobuf:"2"`
}

type pkiStatus struct {
	Ready             bool   `yaml:"ready" protobuf:"1"`
	Version           string `yaml:"version" protobuf:"2"`
	CAFingerprint     string `yaml:"caFingerprint" protobuf:"3"`
	IssuerFingerprint string `yaml:"issuingCAFingerprint" protobuf:"4"`
}

// etcdKind is a type of resource in the namespace etcd, of which a node has at most one.
type etcdKind struct {
	name, id string
	// columns are those of talosctl's table, each as "Title=key".
	columns []string
}

var etcdKinds = []etcdKind{
	{"EtcdBootstrapRequests", "bootstrap", []string{"Recover From Snapshot=recoverFromSnapshot"}},
	{"EtcdConfigs", "etcd", []string{"Image=image"}},
	{"EtcdLaunchSpecs", "etcd", []string{
		"Initial Cluster State=initialClusterState", "Initial Cluster=initialCluster",
	}},
	{"EtcdLeaveRequests", "leave", nil},
	{"EtcdMembers", "local", []string{"Member ID=memberID"}},
	{"EtcdMembershipSpecs", "etcd", []string{"Name=name", "Advertised Addresses=advertisedAddresses"}},
	{"EtcdMembershipStatuses", "etcd", []string{"Phase=phase", "Member ID=memberID", "Error=error"}},
	{"EtcdServiceSpecs", "etcd", []string{"Image=image"}},
	{"EtcdSpecs", "etcd", []string{"Name=name", "AdvertisedAddresses=advertisedAddresses"}},
	{"PKIStatuses", "etcd", []string{"Ready=ready", "Secrets Version=version"}},
}

func (k etcdKind) definition() meta.ResourceDefinitionSpec {
	definition := meta.ResourceDefinitionSpec{
		Type: k.name + ".etcd.talos.dev", DefaultNamespace: etcd.NamespaceName,
	}

	for _, column := range k.columns {
		title, key, _ := strings.Cut(column, "=")
		definition.PrintColumns = append(
			definition.PrintColumns, meta.PrintColumn{Name: title, JSONPath: "{." + key + "}"},
		)
	}

	return definition
}

// plainResource is a resource of any type. Its spec is a pointer to a struct that never changes.
type plainResource struct {
	metadata resource.Metadata
	spec     plainSpec
}

func (r *plainResource) Metadata() *resource.Metadata { return &r.metadata }
func (r *plainResource) Spec() any                    { return r.spec }
func (r *plainResource) DeepCopy() resource.Resource  { return new(*r) }

type plainSpec struct{ value any }

func (s plainSpec) MarshalProto() ([]byte, error) { return protoenc.Marshal(s.value) }
func (s plainSpec) MarshalYAML() (any, error)     { return s.value, nil }

// publishEtcd publishes the resources that exist in this state, and destroys the others.
func (t *runningTalos) publishEtcd(state controlplane.Membership, isHealthy bool) (err error) {
	specs := t.etcdSettings(t.config())
	maps.Copy(specs, t.etcdProgress(state, isHealthy))

	for _, kind := range etcdKinds {
		r := &plainResource{
			resource.NewMetadata(
				etcd.NamespaceName, kind.definition().Type, kind.id, resource.VersionUndefined,
			),
			plainSpec{specs[kind.name]},
		}

		if r.spec.value == nil {
			err = errors.Join(err, t.unpublish(r))
		} else {
			_, publishErr := t.publish(r)
			err = errors.Join(err, publishErr)
		}
	}

	return err
}

// etcdSettings returns the specs that follow from the config, by the name of their kind.
func (t *runningTalos) etcdSettings(cfg config.Provider) map[string]any {
	settings, addresses := cfg.Cluster().Etcd(), []netip.Addr{t.Address}
	peer, client := controlplane.EtcdListenAddresses(cfg, t.Address)

	args := map[string]etcd.ArgValues{}
	for name, values := range settings.ExtraArgs() {
		args[name] = etcd.ArgValues{Values: values}
	}

	_, isManual := args["initial-cluster"]

	return map[string]any{
		"EtcdConfigs": &etcd.ConfigSpec{
			AdvertiseValidSubnets: settings.AdvertisedSubnets(),
			ListenValidSubnets:    settings.ListenSubnets(),
			Image:                 settings.Image(),
			ExtraArgs:             args,
		},
		"EtcdSpecs": &etcd.SpecSpec{
			Name: t.hostname(), Image: settings.Image(), ExtraArgs: args,
			AdvertisedAddresses: addresses, ListenPeerAddresses: peer, ListenClientAddresses: client,
		},
		"EtcdMembershipSpecs": &membershipSpec{
			Name: t.hostname(), Addresses: addresses, IsManual: isManual,
		},
		"PKIStatuses": &pkiStatus{
			Ready: true, Version: "1",
			CAFingerprint:     controlplane.Fingerprint(controlplane.EtcdCAs(cfg)),
			IssuerFingerprint: controlplane.Fingerprint(settings.CA().Crt),
		},
	}
}

// etcdProgress returns the specs that follow from the membership, by the name of their kind.
func (t *runningTalos) etcdProgress(state controlplane.Membership, isHealthy bool) map[string]any {
	status := &membershipStatus{Phase: state.Phase, Error: state.Error}
	specs := map[string]any{"EtcdMembershipStatuses": status}

	if state.MemberID != 0 {
		status.MemberID = etcd.FormatMemberID(state.MemberID)

		if isHealthy {
			specs["EtcdMembers"] = &etcd.MemberSpec{MemberID: status.MemberID}
		}
	}

	if request := state.Bootstrap; request != nil {
		specs["EtcdBootstrapRequests"] = &bootstrapRequest{request.Snapshot != "", request.SkipHashCheck}
	}

	if state.Launch != nil {
		launch := &launchSpec{State: state.Launch.State, InitialCluster: state.Launch.InitialCluster}
		if launch.InitialCluster != "" {
			launch.PeerURLs = []string{fmt.Sprintf("https://%s:%d", t.Address, constants.EtcdPeerPort)}
		}

		specs["EtcdLaunchSpecs"] = launch
	}

	if state.Service != nil {
		specs["EtcdServiceSpecs"] = state.Service
	}

	if state.Phase == controlplane.PhaseLeaving || state.Phase == controlplane.PhaseLeft {
		specs["EtcdLeaveRequests"] = &struct{}{}
	}

	return specs
}
