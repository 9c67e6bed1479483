package machine_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/cosi-project/runtime/pkg/safe"
	machineapi "github.com/siderolabs/talos/pkg/machinery/api/machine"
	machinetype "github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"github.com/stretchr/testify/require"

	"phoebe.dev/lab/machines/machine"
)

func TestAnAddressInTheServiceSubnetStartsNoKubelet(t *testing.T) {
	t.Parallel()

	const address = "127.201.9.1"

	l := newLab(t, t.TempDir())
	awaitStage(t, addMachine(t, l.machines, address), "maintenance")

	_, err := dialInsecure(t, address).ApplyConfiguration(
		t.Context(), &machineapi.ApplyConfigurationRequest{
			Data: l.config(machinetype.TypeControlPlane, func(cfg *v1alpha1.Config) {
				cfg.ClusterConfig.ClusterNetwork.ServiceSubnet = []string{"127.201.0.0/16"}
			}),
		},
	)
	require.NoError(t, err)

	admin := l.adminClient(address)
	require.Eventually(t, func() bool {
		_, err := safe.StateGetByID[*runtime.Diagnostic](t.Context(), admin.COSI, "address-overlap")

		return err == nil
	}, waitTimeout, pollInterval)

	services, err := admin.ServiceList(t.Context())
	require.NoError(t, err)
	require.NotContains(t, services.String(), "kubelet")
}

func TestASubnetFilterWithoutAMatchStopsTheKubeletOnlyAtBoot(t *testing.T) {
	t.Parallel()

	const address = "127.201.9.2"

	l := newLab(t, t.TempDir())
	m, err := l.machines.Add(machine.Options{
		Name: address, Address: netip.MustParseAddr(address), Arch: "amd64", Talos: bootMediaTalos,
		Hardware: "plain",
	})
	require.NoError(t, err)
	awaitStage(t, m, "maintenance")

	request := func(subnet string) *machineapi.ApplyConfigurationRequest {
		return &machineapi.ApplyConfigurationRequest{
			Data: l.config(machinetype.TypeControlPlane, func(cfg *v1alpha1.Config) {
				cfg.MachineConfig.MachineKubelet.KubeletNodeIP = &v1alpha1.KubeletNodeIPConfig{
					KubeletNodeIPValidSubnets: []string{subnet},
				}
			}),
		}
	}
	typo, correct := request("10.210.9.0/24"), request("10.201.9.0/24")
	_, err = dialInsecure(t, address).ApplyConfiguration(t.Context(), typo)
	require.NoError(t, err)

	admin := l.adminClient(address)
	lists := func(service string) bool {
		services, err := admin.ServiceList(t.Context())

		return err == nil && strings.Contains(services.String(), service)
	}
	require.Eventually(t, func() bool { return lists("etcd") }, waitTimeout, pollInterval)
	require.Never(t, func() bool { return lists("kubelet") }, 3*pollInterval, pollInterval)

	for _, next := range []*machineapi.ApplyConfigurationRequest{correct, typo} {
		next.Mode = machineapi.ApplyConfigurationRequest_NO_REBOOT
		_, err = admin.ApplyConfiguration(t.Context(), next)
		require.NoError(t, err)
		require.True(t, lists("kubelet"))
	}
}
