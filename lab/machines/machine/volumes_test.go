package machine_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cosi-project/runtime/pkg/safe"
	machineapi "github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/client"
	machinetype "github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
	"github.com/stretchr/testify/require"
)

func volumeDocument(kind, name, selector, size, rest string) string {
	return fmt.Sprintf("---\n{apiVersion: v1alpha1, kind: %sVolumeConfig, name: %s, "+
		"provisioning: {diskSelector: {match: %q}, %s}, %s}\n", kind, name, selector, size, rest)
}

// requireVolumes compares the type, location, filesystem and error of some volumes.
func requireVolumes(t *testing.T, c *client.Client, expected map[string]string) {
	t.Helper()

	for id, text := range expected {
		status, err := safe.StateGetByID[*block.VolumeStatus](t.Context(), c.COSI, id)
		require.NoError(t, err)

		spec := status.TypedSpec()
		require.Contains(t, strings.Join(strings.Fields(fmt.Sprintln(
			spec.Phase, spec.Type, spec.Location, spec.Filesystem, spec.ErrorMessage,
		)), " "), text, id)
	}
}

func discovered(t *testing.T, c *client.Client, id string) *block.DiscoveredVolumeSpec {
	t.Helper()

	volume, err := safe.StateGetByID[*block.DiscoveredVolume](t.Context(), c.COSI, id)
	require.NoError(t, err)

	return volume.TypedSpec()
}

func TestVolumesStayOnTheirDisks(t *testing.T) {
	t.Parallel()

	const (
		address   = "127.201.0.31"
		nvme      = "disk.transport == 'nvme'"
		virtio    = "disk.transport == 'virtio'"
		gibibyte  = "maxSize: 1GiB"
		encrypted = "encryption: {provider: luks2, keys: [{slot: 1, nodeID: {}}]}"
	)

	l := newLab(t, t.TempDir())
	m := addMachine(t, l.machines, address)
	awaitStage(t, m, "maintenance")

	base := slices.Clip(l.config(machinetype.TypeControlPlane, noPatch))
	apply := func(c *client.Client, documents ...string) {
		_, err := c.ApplyConfiguration(t.Context(), &machineapi.ApplyConfigurationRequest{
			Data: append(base, strings.Join(documents, "")...),
			Mode: machineapi.ApplyConfigurationRequest_AUTO,
		})
		require.NoError(t, err)
	}
	ephemeral := volumeDocument("", "EPHEMERAL", "system_disk", "maxSize: 10GiB", "")
	secret := volumeDocument("User", "secret", nvme, gibibyte, encrypted)

	apply(dialInsecure(t, address), ephemeral, secret,
		volumeDocument("User", "rest", "system_disk", "minSize: 1GiB", ""),
		volumeDocument("User", "whole", virtio, "", "volumeType: disk, filesystem: {type: ext4}"),
		volumeDocument("Raw", "raw", nvme, "maxSize: 2GiB", ""),
		volumeDocument("Swap", "swap", nvme, "maxSize: 3GiB", ""),
		volumeDocument("User", "large", nvme, "minSize: 1TiB", ""),
		volumeDocument("User", "nowhere", "disk.model == 'no_such'", gibibyte, ""),
	)
	require.Eventually(t, func() bool { return m.Snapshot().Configured }, waitTimeout, pollInterval)

	admin := l.adminClient(address)
	requireVolumes(t, admin, map[string]string{
		"STATE":     "ready partition /dev/sda5 xfs",
		"EPHEMERAL": "ready partition /dev/sda6 xfs",
		"u-rest":    "ready partition /dev/sda7 xfs",
		"u-secret":  "ready partition /dev/nvme0n1p1 xfs",
		"r-raw":     "ready partition /dev/nvme0n1p2 none",
		"s-swap":    "ready partition /dev/nvme0n1p3 swap",
		"u-whole":   "ready disk /dev/vda ext4",
		"u-large":   "1 have not enough space",
		"u-nowhere": "failed partition none no disks matched selector",
	})

	before := discovered(t, admin, "nvme0n1p1")
	require.Equal(t, "luks", before.Name)
	require.Equal(t, "gpt", discovered(t, admin, "nvme0n1").Name)
	require.Equal(t, discovered(t, admin, "sda6").Offset+10<<30, discovered(t, admin, "sda7").Offset)

	device, err := safe.StateGetByID[*block.Device](t.Context(), admin.COSI, "sda7")
	require.NoError(t, err)
	require.Equal(t, "sda", device.TypedSpec().Parent)

	// Only a boot looks at the new settings of a volume that is ready.
	apply(admin, ephemeral, secret,
		volumeDocument("User", "rest", nvme, gibibyte, ""),
		volumeDocument("User", "whole", virtio, "", "volumeType: disk"),
	)
	requireVolumes(t, admin, map[string]string{"u-whole": "ready disk /dev/vda ext4"})

	boots := m.Snapshot().Boots
	require.NoError(t, admin.Reboot(t.Context()))
	require.Eventually(t, func() bool {
		return m.Snapshot().Boots > boots && m.Snapshot().Configured
	}, waitTimeout, pollInterval)

	admin = l.adminClient(address)
	requireVolumes(t, admin, map[string]string{
		"u-rest":  "ready partition /dev/sda7 xfs",
		"u-whole": "filesystem type mismatch: ext4 != xfs",
	})
	require.Equal(t, before, discovered(t, admin, "nvme0n1p1"))

	// An empty system disk leaves the data disks as they are.
	require.NoError(t, m.InjectFault("wipe"))
	awaitStage(t, m, "maintenance")

	insecure := dialInsecure(t, address)
	require.Empty(t, discovered(t, insecure, "sda").Name)
	require.Equal(t, before, discovered(t, insecure, "nvme0n1p1"))
}
