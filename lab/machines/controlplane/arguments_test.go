package controlplane

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestExtraArgsMergeWithDefaults(t *testing.T) {
	args := arguments{
		"controllers": {"*,tokencleaner"}, "bind-address": {"127.60.0.10"}, "v": {"1"},
	}
	args.merge(map[string][]string{
		"controllers":              {"-job", "tokencleaner"},
		"bind-address":             {"0.0.0.0"},
		"listen-metrics-urls":      {"http://0.0.0.0:2381,http://localhost:2382"},
		"service-cluster-ip-range": {"10.96.0.0/12"},
		"v":                        {"4"},
		"twice":                    {"a", "b"},
	}, netip.MustParseAddr("127.60.0.10"))
	require.Equal(t, []string{
		"--bind-address=127.60.0.10", "--controllers=*,tokencleaner,-job",
		"--listen-metrics-urls=http://127.60.0.10:2381,http://127.60.0.10:2382",
		"--service-cluster-ip-range=10.96.0.0/12", "--twice=a", "--twice=b", "--v=4",
	}, args.list())
}

func TestImageTagIgnoresRegistryPortAndDigest(t *testing.T) {
	for image, tag := range map[string]string{
		"registry.k8s.io/kube-apiserver:v1.37.3":            "v1.37.3",
		"localhost:5000/kube-apiserver:v1.37.3@sha256:0123": "v1.37.3",
		"localhost:5000/kube-apiserver":                     "",
	} {
		require.Equal(t, tag, ImageTag(image), image)
	}
}

func TestExtraArgsStayOnLoopback(t *testing.T) {
	for _, test := range []struct{ flag, value, want string }{
		{"bind-address", "::", "127.6.0.1"},
		{"bind-address", "", "127.6.0.1"},
		{"bind_address", "0.0.0.0", "127.6.0.1"},
		{"advertise-address", "fd00::1", "127.6.0.1"},
		{"listen-metrics-urls", "http://[::]:2381,http://0.0.0.0:2381", "http://127.6.0.1:2381"},
		{"listen-metrics-urls", "http://:2381", "http://127.6.0.1:2381"},
		{"listen-client-urls", "https://0.0.0.0:2379", "https://127.6.0.1:2379"},
		{"listen-client-http-urls", "https://[::]:2383", "https://127.6.0.1:2383"},
		{"listen-peer-urls", "https://[::]:2380", "https://127.6.0.1:2380"},
		{"etcd-servers", "https://etcd.example:2379", "https://127.6.0.1:2379"},
	} {
		args := arguments{}
		args.merge(map[string][]string{test.flag: {test.value}}, netip.MustParseAddr("127.6.0.1"))
		require.Equal(t, []string{"--" + test.flag + "=" + test.want}, args.list())
	}
}

func TestExtraArgsLeaveOutPathsOnTheNode(t *testing.T) {
	args := arguments{"data-dir": {"/lab/etcd"}}
	args.merge(map[string][]string{
		"data-dir": {"/var/lib/etcd"}, "audit-log-path": {"/var/log/audit.log"},
	}, netip.MustParseAddr("127.6.0.1"))
	require.Equal(t, []string{"--data-dir=/lab/etcd"}, args.list())
}

func merged(flag, value string) []string {
	args := arguments{}
	args.merge(map[string][]string{flag: {value}}, netip.MustParseAddr("127.6.0.1"))

	return args.list()
}

func TestExtraArgsCannotLeaveTheWorkingDirectory(t *testing.T) {
	for _, test := range [][2]string{
		{"kubeconfig", "../../tmp/kubeconfig"},
		{"authentication_kubeconfig", "a/../../kubeconfig"},
		{"kubeconfig=/tmp/kube", "config"},
		{"flex-volume-plugin-dir", ".."},
		{"tls-sni-cert-key", "a.crt,/tmp/a.key"},
		{"log-outputs", `"/tmp/log"`},
		{"log-outputs", "file:///tmp/log"},
		{"log-outputs", "file:%2Ftmp%2Flog"},
		{"log-outputs", "http:///tmp/log"},
		{"listen-metrics-urls", "unix:///tmp/socket"},
		{"listen-metrics-urls", "http://user:password@0.0.0.0:2381"},
	} {
		require.Empty(t, merged(test[0], test[1]), test)
	}
}

func TestOrdinaryExtraArgsArePassedOn(t *testing.T) {
	for flag, value := range map[string]string{
		"audit-log-path":           "-",
		"feature-gates":            "ImageVolume=true,UserNamespacesSupport=true",
		"oidc-groups-prefix":       "oidc:",
		"oidc-issuer-url":          "https://auth.example.org:8443/application/o/kubernetes/",
		"runtime-config":           "api/all=true,resource.k8s.io/v1beta1=false",
		"service-cluster-ip-range": "fd00:43::/108,10.43.0.0/16",
		"vmodule":                  "garbage*=4",
	} {
		require.Equal(t, []string{"--" + flag + "=" + value}, merged(flag, value))
	}
}
