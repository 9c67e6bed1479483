package controlplane

import (
	"bytes"
	"crypto/sha256"
	"encoding/pem"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
)

// EtcdService is what Talos 1.15 starts etcd with. Its arguments are those of a real node, whereas
// the lab's process gets paths and addresses that work on this computer.
type EtcdService struct {
	Image              string   `yaml:"image" protobuf:"1"`
	Args               []string `yaml:"args" protobuf:"2"`
	AdvertiseOverrides []string `yaml:"advertiseOverrides,omitempty" protobuf:"3"`
	CAFingerprint      string   `yaml:"caFingerprint" protobuf:"4"`
}

func (s *EtcdService) equal(other *EtcdService) bool {
	return s.Image == other.Image && s.CAFingerprint == other.CAFingerprint &&
		slices.Equal(s.Args, other.Args) &&
		slices.Equal(s.AdvertiseOverrides, other.AdvertiseOverrides)
}

// EtcdListenAddresses returns where a real node's etcd would listen. A machine of the lab stands for
// any machine, so its address counts as part of every subnet.
func EtcdListenAddresses(cfg config.Config, node netip.Addr) (peer, client []netip.Addr) {
	if len(cfg.Cluster().Etcd().ListenSubnets()) == 0 {
		return []netip.Addr{netip.IPv4Unspecified()}, []netip.Addr{netip.IPv4Unspecified()}
	}

	return []netip.Addr{node}, []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), node}
}

// reservedEtcdArguments returns the flags that extraArgs may not set.
func reservedEtcdArguments(cfg config.Config, name string, node netip.Addr) arguments {
	peer, client := EtcdListenAddresses(cfg, node)
	urls := func(addresses []netip.Addr, port uint16) []string {
		var all []string
		for _, address := range addresses {
			all = append(all, "https://"+netip.AddrPortFrom(address, port).String())
		}

		return []string{strings.Join(all, ",")}
	}

	return arguments{
		"name":                           {name},
		"data-dir":                       {constants.EtcdDataPath},
		"feature-gates":                  {"InitialCorruptCheck=true", "CompactHashCheck=true"},
		"watch-progress-notify-interval": {"5s"},
		"tls-min-version":                {"TLS1.3"},

		"listen-client-urls":      urls(client, constants.EtcdClientPort),
		"listen-client-http-urls": urls(client, constants.EtcdClientHTTPPort),
		"auto-tls":                {"false"},
		"client-cert-auth":        {"true"},
		"cert-file":               {constants.EtcdCert},
		"key-file":                {constants.EtcdKey},
		"trusted-ca-file":         {constants.EtcdCACert},

		"listen-peer-urls":      urls(peer, constants.EtcdPeerPort),
		"peer-auto-tls":         {"false"},
		"peer-client-cert-auth": {"true"},
		"peer-cert-file":        {constants.EtcdPeerCert},
		"peer-key-file":         {constants.EtcdPeerKey},
		"peer-trusted-ca-file":  {constants.EtcdCACert},
	}
}

// CheckEtcdArguments fails if extraArgs has a flag that Talos sets itself. Talos 1.15 accepts such a
// config. A running etcd then keeps its arguments, and after a boot none starts.
func CheckEtcdArguments(cfg config.Config) error {
	reserved := reservedEtcdArguments(cfg, "", netip.IPv4Unspecified())

	for _, name := range slices.Sorted(maps.Keys(cfg.Cluster().Etcd().ExtraArgs())) {
		if reserved[name] != nil {
			return fmt.Errorf("error building etcd arguments: extra arg %q is not allowed", name)
		}
	}

	return nil
}

func (e *etcd) etcdService(cfg config.Config, launch Launch) *EtcdService {
	args := reservedEtcdArguments(cfg, e.Hostname, e.Address)
	args["initial-cluster-state"] = []string{launch.State}
	args["initial-advertise-peer-urls"] = []string{e.peerURL()}
	args["advertise-client-urls"] = []string{etcdClientURL(e.Address)}

	if launch.InitialCluster != "" {
		args["initial-cluster"] = []string{launch.InitialCluster}
	}

	extra := cfg.Cluster().Etcd().ExtraArgs()
	maps.Copy(args, extra)

	return &EtcdService{
		Image: cfg.Cluster().Etcd().Image(),
		Args:  args.list(),
		AdvertiseOverrides: slices.DeleteFunc(
			[]string{"initial-advertise-peer-urls", "advertise-client-urls"},
			func(name string) bool { return extra[name] == nil },
		),
		CAFingerprint: Fingerprint(EtcdCAs(cfg)),
	}
}

// EtcdCAs returns the PEM bundle of the CAs that etcd and its clients trust. A config has further
// ones than the issuer only through a method that the Talos library's configs lack.
func EtcdCAs(cfg config.Config) []byte {
	all := [][]byte{cfg.Cluster().Etcd().CA().Crt}
	if newer, ok := cfg.(interface{ AcceptedEtcdCAs() [][]byte }); ok {
		all = append(all, newer.AcceptedEtcdCAs()...)
	}

	return bytes.Join(all, []byte("\n"))
}

// Fingerprint identifies the set of certificates in a PEM bundle, as Talos does.
func Fingerprint(bundle []byte) string {
	digests := map[string]bool{}

	for block, rest := pem.Decode(bundle); block != nil; block, rest = pem.Decode(rest) {
		digest := sha256.Sum256(block.Bytes)
		digests[string(digest[:])] = true
	}

	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(slices.Sorted(maps.Keys(digests)), ""))))
}
