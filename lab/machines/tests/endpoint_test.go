package tests

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config/container"
	"github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/network"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/endpoint"
)

// A virtual IP needs only a healthy API server. A load balancer IP also needs a ready CNI, and
// Cilium's operator must have assigned it to a Service that selects the API server.
func TestEndpointForwardsToHealthyAPIServers(t *testing.T) {
	t.Parallel()

	cluster := NewCluster(t, "https://127.202.3.8:6443")
	c1 := cluster.Start("c1", "127.202.3.11", func(cfg *v1alpha1.Config) {
		cfg.MachineConfig.MachineNetwork = &v1alpha1.NetworkConfig{
			NetworkInterfaces: v1alpha1.NetworkDeviceList{
				{
					DeviceInterface: "eth0",
					DeviceVIPConfig: &v1alpha1.DeviceVIPConfig{SharedIP: "10.202.3.9"},
				},
			},
		}
	})
	startKubelet(t, c1, "c1", "127.202.3.11", c1.Config, "boot 1")

	backends := func() []endpoint.Backend {
		newClient := func() (*controlplane.Client, error) {
			return c1.NewClient(controlplane.Admin)
		}

		return []endpoint.Backend{{
			Address:    c1.Address,
			Config:     c1.Config,
			APIServing: c1.Status("kube-apiserver").Healthy,
			NewClient:  newClient,
		}}
	}

	// The lab serves each configured 10.x.y.z address at 127.x.y.z.
	const virtualIP, loadBalancerIP = "127.202.3.9:6443", "127.202.3.8:6443"

	serveEndpoint(t, backends, virtualIP, loadBalancerIP)

	require.False(t, servesTLS(virtualIP), "before the bootstrap")
	require.NoError(t, c1.BootstrapEtcd(t.Context()))
	c1.AwaitHealthy()
	Await(t, func() bool { return servesTLS(virtualIP) })

	client := c1.Client()
	createLoadBalancer(t, client, loadBalancerIP)
	require.False(t, servesTLS(loadBalancerIP), "without a CNI")
	require.NoError(t, client.Do(t.Context(), "POST", daemonSetsPath, cniDaemonSet(), nil))
	Await(t, func() bool { return servesTLS(loadBalancerIP) })

	connection, err := net.Dial("tcp", loadBalancerIP)
	require.NoError(t, err)
	require.NoError(t, connection.SetReadDeadline(time.Now().Add(waitTimeout)))
	require.NoError(t, client.Do(t.Context(), "DELETE", daemonSetsPath+"/cni", nil, nil))
	Await(t, func() bool { return !servesTLS(loadBalancerIP) }, "after the CNI was deleted")

	_, err = io.ReadAll(connection)
	require.NotErrorIs(t, err, os.ErrDeadlineExceeded, "open connections are closed too")

	c1.Stop()
	Await(t, func() bool { return !servesTLS(virtualIP) })
}

// createLoadBalancer creates Cilium's operator, two Services that request the same IP, and a pool
// that selects only the API server's Service. It waits until that Service has the IP.
func createLoadBalancer(t *testing.T, client *controlplane.Client, address string) {
	t.Helper()
	create := func(path string, object any) {
		require.NoError(t, client.Do(t.Context(), "POST", path, object, nil))
	}
	operator := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{
			Name: "cilium-operator", Labels: map[string]string{"io.cilium/app": "operator"},
		},
	}
	operator.Spec.Selector = &metav1.LabelSelector{MatchLabels: operator.Labels}
	operator.Spec.Template = cniDaemonSet().Spec.Template
	operator.Spec.Template.Labels = operator.Labels

	create("/apis/apps/v1/namespaces/kube-system/deployments", operator)

	for name, pods := range map[string]string{"a": "kubelet", "kube-apiserver": "kube-apiserver"} {
		service := &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{
				Name: name, Annotations: map[string]string{"lbipam.cilium.io/ips": "10.202.3.8"},
			},
		}
		service.Spec = corev1.ServiceSpec{
			Type:     corev1.ServiceTypeLoadBalancer,
			Selector: map[string]string{"k8s-app": pods},
			Ports:    []corev1.ServicePort{{Port: 6443}},
		}
		create("/api/v1/namespaces/kube-system/services", service)
	}

	const pools = "/apis/cilium.io/v2/ciliumloadbalancerippools"

	Await(t, func() bool {
		return client.Do(t.Context(), "GET", pools, nil, nil) == nil
	}, "the operator creates its CRDs")
	require.False(t, servesTLS(address), "no IP is assigned without a pool")
	create(pools, map[string]any{
		"apiVersion": "cilium.io/v2",
		"kind":       "CiliumLoadBalancerIPPool",
		"metadata":   map[string]any{"name": "one"},
		"spec": map[string]any{
			"blocks": []any{map[string]any{"cidr": "10.202.3.8/32"}},
			"serviceSelector": map[string]any{
				"matchLabels": map[string]any{"io.kubernetes.service.name": "kube-apiserver"},
			},
		},
	})
	Await(t, func() bool {
		var service corev1.Service

		err := client.Do(
			t.Context(), "GET", "/api/v1/namespaces/kube-system/services/kube-apiserver", nil,
			&service,
		)

		return err == nil && len(service.Status.LoadBalancer.Ingress) == 1
	})
}

func TestEndpointListensOnLayer2VIP(t *testing.T) {
	t.Parallel()

	document := network.NewLayer2VIPConfigV1Alpha1("10.202.3.30")
	cluster := NewCluster(t, "https://127.202.3.30:6443")
	cfg, err := container.New(
		append(cluster.Config(machine.TypeControlPlane).Documents(), document)...,
	)
	require.NoError(t, err)

	serveEndpoint(t, func() []endpoint.Backend {
		return []endpoint.Backend{{
			Address:    netip.MustParseAddr("127.202.3.31"),
			Config:     cfg,
			APIServing: true,
			NewClient: func() (*controlplane.Client, error) {
				return nil, errors.New("this test has no API server")
			},
		}}
	}, "127.202.3.30:6443")
	Await(t, func() bool {
		connection, err := net.Dial("tcp", "127.202.3.30:6443")

		return err == nil && connection.Close() == nil
	})
}

// serveEndpoint runs the endpoint until the test ends, and then checks that addresses are closed.
func serveEndpoint(t *testing.T, backends func() []endpoint.Backend, addresses ...string) {
	t.Helper()

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})

	go func() {
		defer close(done)

		endpoint.Serve(ctx, backends)
	}()

	t.Cleanup(func() {
		cancel()
		<-done

		for _, address := range addresses {
			require.False(t, servesTLS(address), "after shutdown")
		}
	})
}

// servesTLS reports whether a TLS handshake with address succeeds, with any certificate.
func servesTLS(address string) bool {
	connection, err := tls.Dial("tcp", address, &tls.Config{InsecureSkipVerify: true})
	if err != nil {
		return false
	}

	return connection.Close() == nil
}
