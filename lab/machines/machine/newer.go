package machine

// A Talos that is newer than the simulator's Talos library has only the library's configs and calls.
// It keeps the parts of a config that the library does not know, and reports them as ignored. When it
// has to refuse a request that the real Talos may accept, its error says so.

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/siderolabs/crypto/x509"
	"github.com/siderolabs/talos/pkg/machinery/config"
	documents "github.com/siderolabs/talos/pkg/machinery/config/config"
	"github.com/siderolabs/talos/pkg/machinery/config/configloader"
	"github.com/siderolabs/talos/pkg/machinery/config/container"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/siderolabs/talos/pkg/machinery/gendata"
	"go.yaml.in/yaml/v4"
	"golang.org/x/mod/semver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"phoebe.dev/lab/machines/factory"
)

func (t *runningTalos) isNewer() bool { return factory.IsNewerTalos(t.build.Version) }

// partialConfig is a config of which the simulator understands only a part. Its Bytes are complete.
type partialConfig struct {
	config.Provider

	ignored []string
	etcdCAs [][]byte
}

// AcceptedEtcdCAs returns the acceptedCAs of EtcdCAConfig, for [controlplane.EtcdCAs].
func (c partialConfig) AcceptedEtcdCAs() [][]byte { return c.etcdCAs }

// ignoredIn names the parts of a config that have no effect, such as "MacVLANConfig".
func ignoredIn(cfg config.Provider) []string {
	partial, _ := cfg.(partialConfig)

	return partial.ignored
}

// parseLeniently decodes a machine config, and skips the documents and fields that it does not know.
func parseLeniently(data []byte) (config.Provider, error) {
	if cfg, err := configloader.NewFromBytes(data); err == nil {
		return cfg, nil
	}

	var parts configParts

	for decoder := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var node yaml.Node

		err := decoder.Decode(&node)
		if errors.Is(err, io.EOF) {
			break
		}

		if err == nil {
			err = parts.add(&node)
		}

		if err != nil {
			return nil, err
		}
	}

	if err := parts.mergeEtcd(); err != nil {
		return nil, err
	}

	cfg, err := container.NewReadonly(data, parts.known...)
	if err != nil {
		return nil, err
	}

	slices.Sort(parts.ignored)

	return partialConfig{cfg, slices.Compact(parts.ignored), parts.etcdCAs}, nil
}

// configParts collects a config's documents.
type configParts struct {
	known   []documents.Document
	ignored []string
	// etcd holds Talos 1.15's etcd documents, in the form of the cluster.etcd that they replace.
	etcd    *v1alpha1.EtcdConfig
	etcdCAs [][]byte
}

func (p *configParts) add(node *yaml.Node) error {
	var head struct {
		APIVersion string `yaml:"apiVersion"`
		Kind       string `yaml:"kind"`
	}

	if node.Content[0].Tag == "!!null" {
		return nil
	}

	if err := node.Decode(&head); err != nil {
		return err
	}

	if head.Kind == "EtcdCAConfig" || head.Kind == "EtcdMemberConfig" {
		return p.addEtcd(head.Kind, node)
	}

	name, empty := "the v1alpha1 document", "debug: false"
	if head.Kind != "" {
		name, empty = head.Kind, fmt.Sprintf("{apiVersion: %q, kind: %q}", head.APIVersion, head.Kind)
	}

	// The library's registry of kinds is internal, but loading an empty document consults it.
	document := loadDocument([]byte(empty))
	if document == nil {
		p.ignored = append(p.ignored, name)

		return nil
	}

	text, err := yaml.Marshal(node)
	if err != nil {
		return err
	}

	if loadDocument(text) == nil {
		p.ignored = append(p.ignored, "a field of "+name)
	}

	p.known = append(p.known, document)

	return node.Decode(document) // unlike the loader, this skips unknown fields
}

// loadDocument returns nil unless the Talos library knows the document's kind and all its fields.
func loadDocument(text []byte) documents.Document {
	cfg, err := configloader.NewFromBytes(text)
	if err != nil {
		return nil
	}

	return cfg.Documents()[0]
}

// addEtcd reads one of the documents without which a control plane cannot run. Delete it once the
// Talos library knows them.
//
// https://docs.siderolabs.com/talos/v1.15/reference/configuration/etcd/etcdmemberconfig
func (p *configParts) addEtcd(kind string, node *yaml.Node) error {
	var fields struct {
		IssuingCA *struct{ Cert, Key string } `yaml:"issuingCA"`
		Accepted  []string                    `yaml:"acceptedCAs"`
		Others    map[string]any              `yaml:",inline"`
	}

	if p.etcd == nil {
		p.etcd = &v1alpha1.EtcdConfig{}
	}

	// EtcdMemberConfig's fields have the names of cluster.etcd's.
	if err := errors.Join(node.Decode(&fields), node.Decode(p.etcd)); err != nil {
		return err
	}

	if ca := fields.IssuingCA; ca != nil {
		p.etcd.RootCA = &x509.PEMEncodedCertificateAndKey{Crt: []byte(ca.Cert), Key: []byte(ca.Key)}
	}

	for _, ca := range fields.Accepted {
		p.etcdCAs = append(p.etcdCAs, []byte(ca))
	}

	read := strings.Fields("apiVersion kind image extraArgs advertisedSubnets listenSubnets")
	for name := range fields.Others {
		if !slices.Contains(read, name) {
			p.ignored = append(p.ignored, kind+"."+name)
		}
	}

	return nil
}

// mergeEtcd puts what addEtcd has read into the v1alpha1 document.
func (p *configParts) mergeEtcd() error {
	if p.etcd == nil {
		return nil
	}

	for _, document := range p.known {
		legacy, ok := document.(*v1alpha1.Config)
		if !ok {
			continue
		}

		legacy.ClusterConfig = cmp.Or(legacy.ClusterConfig, &v1alpha1.ClusterConfig{})
		if legacy.ClusterConfig.EtcdConfig != nil {
			return errors.New("cluster.etcd conflicts with EtcdCAConfig and EtcdMemberConfig")
		}

		legacy.ClusterConfig.EtcdConfig = p.etcd
	}

	return nil
}

// checkSupported returns an error if the Talos library cannot parse or validate a config. phoebe has
// validated it with the newer talosctl before, so the library's rules are then out of date.
func (t *runningTalos) checkSupported(cfg config.Provider, err error, mode metalMode) error {
	if err == nil {
		_, err = cfg.ValidateAsClient(mode)
	}

	// The library accepts this, but the simulator could not start the control plane.
	if err == nil && cfg.Machine() != nil && cfg.Machine().Type().IsControlPlane() &&
		cfg.Cluster().Etcd().CA() == nil {
		err = errors.New("it finds no CA for etcd")
	}

	if err != nil {
		return t.unsupportedError("it rejects the machine config: " + err.Error())
	}

	return nil
}

// refuseUnknownCall answers a call that the Talos library does not define.
func (t *runningTalos) refuseUnknownCall(_ any, stream grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(stream)

	return status.Error(codes.Unimplemented, t.unsupportedError("it has no call "+method).Error())
}

// unsupportedError says why the simulator refuses a request, in one line.
func (t *runningTalos) unsupportedError(detail string) error {
	return fmt.Errorf("the lab simulates Talos %s with %s, and %s", t.build.Version,
		semver.MajorMinor(gendata.VersionTag), strings.Join(strings.Fields(detail), " "))
}
