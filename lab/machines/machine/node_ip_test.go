package machine_test

import (
	"testing"

	"github.com/cosi-project/runtime/pkg/safe"
	machineapi "github.com/siderolabs/talos/pkg/machinery/api/machine"
	machinetype "github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"github.com/stretchr/testify/require"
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
