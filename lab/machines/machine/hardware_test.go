package machine_test

import (
	"net/netip"
	"testing"

	"github.com/cosi-project/runtime/pkg/safe"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
	"github.com/stretchr/testify/require"

	"phoebe.dev/lab/machines/machine"
)

// The named models' serial numbers come from hardware.yaml. The default model's are
// "<machine name>-<device>".
func TestDisksMatchTheHardwareModel(t *testing.T) {
	t.Parallel()

	for address, test := range map[string]struct {
		options machine.Options
		serials []string
	}{
		"127.201.0.11": {
			machine.Options{Hardware: "nuc"},
			[]string{"2326E6E0C1D4", "S64DNL0T824555N", "4C530001140527109321"},
		},
		"127.201.0.12": {machine.Options{Hardware: "ryzen"}, []string{"50026B76856F1A9C"}},
		"127.201.0.13": {
			machine.Options{Hardware: "rpi"}, []string{"0x5b2d7a11", "S5SXNS0R701212V"},
		},
		// The default model gets an extra disk that matches the install disk selector.
		"127.201.0.14": {
			machine.Options{Disk: map[string]string{"serial": "S1"}},
			[]string{"m-nvme0n1", "m-sda", "S1", "m-vda"},
		},
	} {
		test.options.Name = "m"
		test.options.Address = netip.MustParseAddr(address)
		test.options.Talos = oldTalos
		m, err := newMachines(t, t.TempDir()).Add(test.options)
		require.NoError(t, err)
		awaitStage(t, m, "maintenance")

		disks, err := safe.StateListAll[*block.Disk](t.Context(), dialInsecure(t, address).COSI)
		require.NoError(t, err)

		var serials []string
		for disk := range disks.All() {
			serials = append(serials, disk.TypedSpec().Serial)
		}

		require.Equal(t, test.serials, serials)
	}
}
