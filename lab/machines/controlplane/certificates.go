package controlplane

import (
	"bytes"
	stdx509 "crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/siderolabs/crypto/x509"
	"github.com/siderolabs/talos/pkg/machinery/config/config"
)

// User is the subject of a client certificate.
type User struct{ Name, Group string }

// Admin is the cluster administrator.
var Admin = User{Name: "admin", Group: "system:masters"}

// certificateSpec describes a certificate to issue.
type certificateSpec struct {
	ca    *x509.PEMEncodedCertificateAndKey
	user  User
	names []string // subject alternative names; empty for a client certificate
}

// String identifies the spec for change detection. It omits the CA's private key.
func (c certificateSpec) String() string {
	return fmt.Sprintf("%s %v %q", c.ca.Crt, c.user, c.names)
}

// issue creates a key and a certificate that is valid for one year.
func (c certificateSpec) issue() (*x509.PEMEncodedCertificateAndKey, error) {
	if c.ca == nil || len(c.ca.Key) == 0 {
		return nil, errors.New("the CA's private key is missing: expected a control plane config")
	}

	ca, err := x509.NewCertificateAuthorityFromCertificateAndKey(c.ca)
	if err != nil {
		return nil, err
	}

	var (
		addresses []net.IP
		dns       []string
	)

	for _, name := range c.names {
		if address, err := netip.ParseAddr(name); err == nil {
			addresses = append(addresses, address.AsSlice())
		} else {
			dns = append(dns, name)
		}
	}

	pair, err := x509.NewKeyPair(ca,
		x509.CommonName(c.user.Name), x509.Organization(c.user.Group), x509.IPAddresses(addresses),
		x509.DNSNames(dns),
		x509.NotBefore(time.Now().Add(-time.Minute)), x509.NotAfter(time.Now().AddDate(1, 0, 0)),
		x509.KeyUsage(stdx509.KeyUsageDigitalSignature|stdx509.KeyUsageKeyEncipherment),
		x509.ExtKeyUsage([]stdx509.ExtKeyUsage{
			stdx509.ExtKeyUsageServerAuth, stdx509.ExtKeyUsageClientAuth,
		}),
	)
	if err != nil {
		return nil, err
	}

	return x509.NewCertificateAndKeyFromKeyPair(pair), nil
}

// AdminKubeconfig returns a kubeconfig for the server URL, as `talosctl kubeconfig` does.
func AdminKubeconfig(cfg config.Config, server string) ([]byte, error) {
	pair, err := certificateSpec{ca: cfg.K8sAPIServerCAConfig().IssuingCA(), user: Admin}.issue()
	if err != nil {
		return nil, err
	}

	cluster, encode := cfg.K8sClusterConfig().ClusterName(), base64.StdEncoding.EncodeToString

	return fmt.Appendf(nil, `apiVersion: v1
kind: Config
clusters:
  - name: %[1]s
    cluster: { server: "%[2]s", certificate-authority-data: %[3]s }
users:
  - name: admin@%[1]s
    user: { client-certificate-data: %[4]s, client-key-data: %[5]s }
contexts:
  - name: admin@%[1]s
    context: { cluster: %[1]s, namespace: default, user: admin@%[1]s }
current-context: admin@%[1]s
`, cluster, server, encode(acceptedCAs(cfg)), encode(pair.Crt), encode(pair.Key)), nil
}

// acceptedCAs returns the PEM bundle of trusted Kubernetes CAs.
func acceptedCAs(cfg config.Config) []byte {
	var all [][]byte
	for _, ca := range cfg.K8sAPIServerCAConfig().AcceptedCAs() {
		all = append(all, ca.Crt)
	}

	return bytes.Join(all, nil)
}

func apiServerURL(cfg config.Config, address netip.Addr) string {
	return fmt.Sprintf("https://%s:%d", address, cfg.K8sAPIServerConfig().APIPort())
}
