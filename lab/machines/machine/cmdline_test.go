package machine_test

import (
	"testing"

	"github.com/cosi-project/runtime/pkg/safe"
	machineapi "github.com/siderolabs/talos/pkg/machinery/api/machine"
	machinetype "github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"github.com/stretchr/testify/require"

	"phoebe.dev/lab/machines/factory"
	"phoebe.dev/lab/machines/machine"
)

func TestGrubGetsTheSchematicsArgumentsOnlyIfTheConfigSaysSo(t *testing.T) {
	t.Parallel()

	images := &factory.Factory{Dir: t.TempDir()}
	schematic, err := images.Submit("customization: {extraKernelArgs: [iommu=pt, -pti]}")
	require.NoError(t, err)

	l := newLab(t, t.TempDir())
	l.machines = machine.NewLab(machine.LabOptions{Dir: t.TempDir(), Log: t.Logf, Factory: images})
	t.Cleanup(l.machines.Close)

	install := func(address string, usesImage bool) string {
		m := addMachine(t, l.machines, address)
		awaitStage(t, m, "maintenance")

		data := l.config(machinetype.TypeControlPlane, func(cfg *v1alpha1.Config) {
			cfg.MachineConfig.MachineInstall.InstallGrubUseUKICmdline = &usesImage
			cfg.MachineConfig.MachineInstall.InstallImage = "factory.talos.dev/metal-installer/" +
				schematic + ":" + oldTalos
		})
		_, err := dialInsecure(t, address).ApplyConfiguration(
			t.Context(), &machineapi.ApplyConfigurationRequest{Data: data},
		)
		require.NoError(t, err)

		found, err := safe.StateGetByID[*runtime.KernelCmdline](
			t.Context(), l.adminClient(address).COSI, runtime.KernelCmdlineID,
		)
		require.NoError(t, err)

		return found.TypedSpec().Cmdline
	}

	own, built := install("127.201.0.178", true), install("127.201.0.179", false)
	require.Contains(t, own, "iommu=pt")
	require.NotContains(t, own, "pti=on")
	require.NotContains(t, built, "iommu=pt")
	require.Contains(t, built, "pti=on")
}
