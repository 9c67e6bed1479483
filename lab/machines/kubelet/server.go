package kubelet

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/constants"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/owner"
)

const (
	requestsPath = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
	// approvalPeriod is how often a kubelet without a serving certificate looks for its approval.
	approvalPeriod = 2 * time.Second
)

// approverImage matches the programs that approve the kubelets' serving certificates.
var approverImage = regexp.MustCompile(`approver|talos-cloud-controller-manager`)

// listen starts the kubelet's API, at which every container has an empty log. Like a real kubelet,
// it fails each TLS handshake with "internal error" while it has no serving certificate.
func (k *Kubelet) listen() (io.Closer, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}

	// By default, an API server does not verify a kubelet's certificate.
	template := &x509.Certificate{NotAfter: time.Now().AddDate(1, 0, 0)}

	signed, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		return nil, err
	}

	address := netip.AddrPortFrom(k.Address, constants.KubeletPort)

	listener, err := owner.Listen("tcp", address.String())
	if err != nil {
		return nil, err
	}

	routes := http.NewServeMux()
	routes.HandleFunc("GET /containerLogs/", func(http.ResponseWriter, *http.Request) {})

	server := &http.Server{Handler: routes, ErrorLog: log.New(io.Discard, "", 0)}
	settings := &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		if k.lacksCertificate() {
			return nil, errors.New("no serving certificate available for the kubelet")
		}

		return &tls.Certificate{Certificate: [][]byte{signed}, PrivateKey: private}, nil
	}}

	go func() { _ = server.Serve(tls.NewListener(listener, settings)) }() // ends with Close

	return server, nil
}

// approvalFile stands for the approved certificate, which a kubelet keeps across restarts.
func (k *Kubelet) approvalFile() string {
	return filepath.Join(k.CertificateDir, "kubelet-server-current.pem")
}

// lacksCertificate reports whether the kubelet has to request a serving certificate, and has none.
func (k *Kubelet) lacksCertificate() bool {
	settings := k.Config.K8sKubeletConfig()
	if settings.ExtraConfig()["serverTLSBootstrap"] != true &&
		!slices.Contains(settings.ExtraArgs()["rotate-server-certificates"], "true") {
		return false
	}

	_, err := os.Stat(k.approvalFile())

	return err != nil
}

// PendingRequest returns the name of the CertificateSigningRequest that awaits approval, or "".
func (k *Kubelet) PendingRequest() string {
	if k.Node() == nil || !k.Status().Healthy || !k.lacksCertificate() {
		return ""
	}

	return "csr-" + k.Hostname
}

// syncCertificate requests a serving certificate, and stores it once it is approved.
func (k *Kubelet) syncCertificate(ctx context.Context) error {
	name := k.PendingRequest()
	if name == "" || time.Since(k.approvalCheckedAt) < approvalPeriod {
		return nil
	}

	k.approvalCheckedAt = time.Now()

	var request certificatesv1.CertificateSigningRequest

	err := k.client.Do(ctx, "GET", requestsPath+"/"+name, nil, &request)
	if controlplane.HasStatusCode(err, http.StatusNotFound) {
		return k.requestCertificate(ctx, name)
	} else if err != nil {
		return err
	}

	isApproved := slices.ContainsFunc(
		request.Status.Conditions, func(c certificatesv1.CertificateSigningRequestCondition) bool {
			return c.Type == certificatesv1.CertificateApproved
		},
	)
	if !isApproved {
		if isApproved, err = k.hasApprover(ctx); !isApproved {
			return err
		}
	}

	return errors.Join(
		os.MkdirAll(k.CertificateDir, 0o700), os.WriteFile(k.approvalFile(), nil, 0o600),
	)
}

func (k *Kubelet) requestCertificate(ctx context.Context, name string) error {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return err
	}

	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{
		Subject: pkix.Name{
			CommonName: "system:node:" + k.Hostname, Organization: []string{"system:nodes"},
		},
		DNSNames: []string{k.Hostname},
	}, key)
	if err != nil {
		return err
	}

	return k.client.Do(ctx, "POST", requestsPath, certificatesv1.CertificateSigningRequest{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: certificatesv1.CertificateSigningRequestSpec{
			Request:    pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: request}),
			SignerName: certificatesv1.KubeletServingSignerName,
			Usages: []certificatesv1.KeyUsage{
				certificatesv1.UsageDigitalSignature, certificatesv1.UsageServerAuth,
			},
		},
	}, nil)
}

// hasApprover reports whether an approver's pod is running. No container runs in the lab, so such a
// pod counts as an approval.
func (k *Kubelet) hasApprover(ctx context.Context) (bool, error) {
	admin, err := k.NewClient(controlplane.Admin)
	if err != nil {
		return false, err
	}
	defer admin.Close()

	var pods corev1.PodList

	err = admin.List(ctx, "/api/v1/pods", "", &pods)

	return slices.ContainsFunc(pods.Items, func(pod corev1.Pod) bool {
		return pod.Status.Phase == corev1.PodRunning &&
			approverImage.MatchString(pod.Spec.Containers[0].Image)
	}), err
}
