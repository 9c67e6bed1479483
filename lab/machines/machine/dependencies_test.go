package machine_test

import (
	"slices"
	"testing"
	"time"

	machineapi "github.com/siderolabs/talos/pkg/machinery/api/machine"
	machinetype "github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/stretchr/testify/require"

	"phoebe.dev/lab/machines/factory"
	"phoebe.dev/lab/machines/machine"
)

func TestExtensionWaitsForDeviceAndNameserverIsDead(t *testing.T) {
	t.Parallel()

	const address = "127.201.0.77"

	images := &factory.Factory{Dir: t.TempDir()}
	schematic, err := images.Submit(
		"customization: {systemExtensions: {officialExtensions: [siderolabs/qemu-guest-agent]}}",
	)
	require.NoError(t, err)

	l := newLab(t, t.TempDir())
	l.machines = machine.NewLab(machine.LabOptions{Dir: t.TempDir(), Log: t.Logf, Factory: images})
	t.Cleanup(l.machines.Close)

	m := addMachine(t, l.machines, address)
	require.NoError(t, m.InjectFault("no-guest-channel"))
	awaitStage(t, m, "maintenance")

	withNameserver := func(nameserver string) *machineapi.ApplyConfigurationRequest {
		data := l.config(machinetype.TypeControlPlane, func(cfg *v1alpha1.Config) {
			cfg.MachineConfig.MachineNetwork.NameServers = []string{nameserver}
			cfg.MachineConfig.MachineInstall.InstallImage = "factory.talos.dev/metal-installer/" +
				schematic + ":" + oldTalos
		})

		return &machineapi.ApplyConfigurationRequest{Data: data}
	}
	_, err = dialInsecure(t, address).ApplyConfiguration(t.Context(), withNameserver("192.0.2.1"))
	require.NoError(t, err)

	admin := l.adminClient(address)

	require.Eventually(t, func() bool {
		list, err := admin.ServiceList(t.Context())

		return err == nil &&
			slices.ContainsFunc(list.Messages[0].Services, func(s *machineapi.ServiceInfo) bool {
				return s.Id == "ext-qemu-guest-agent" && s.State == "Waiting"
			})
	}, waitTimeout, pollInterval)

	_, err = admin.Time(t.Context())
	require.NoError(t, err)
	_, err = admin.ApplyConfiguration(t.Context(), withNameserver("203.0.113.1"))
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		_, err := admin.Time(t.Context())

		return err != nil
	}, 10*time.Second, pollInterval)

	_, err = admin.Upgrade(t.Context(), installer+newTalos, false, true)
	require.ErrorContains(t, err, "server misbehaving")
}
