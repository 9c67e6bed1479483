package machine_test

import (
	"fmt"
	"testing"

	cosi "github.com/cosi-project/runtime/api/v1alpha1"
	machineapi "github.com/siderolabs/talos/pkg/machinery/api/machine"
	configpb "github.com/siderolabs/talos/pkg/machinery/api/resource/config"
	"github.com/siderolabs/talos/pkg/machinery/client"
	machinetype "github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	configres "github.com/siderolabs/talos/pkg/machinery/resources/config"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

const (
	futureTalos = "v1.99.0"
	// lab.config returns only the v1alpha1 document, to which the first line adds.
	futureSettings = `
inventedField: true
---
apiVersion: v1alpha1
kind: InventedConfig
name: one
---
apiVersion: v1alpha1
kind: NetworkDefaultActionConfig
ingress: accept
inventedField: true
`
	etcdDocuments = `---
apiVersion: v1alpha1
kind: EtcdCAConfig
issuingCA: {cert: %q, key: %q}
inventedField: []
---
apiVersion: v1alpha1
kind: EtcdMemberConfig
extraArgs: {%s: "5000"}
`
)

func TestANewerTalosKeepsWhatTheSimulatorDoesNotKnow(t *testing.T) {
	t.Parallel()

	l, m, admin := newBootstrappedNode(t, "127.201.0.21")
	apply := func(data string) error {
		_, err := admin.ApplyConfiguration(
			t.Context(), &machineapi.ApplyConfigurationRequest{
				Data: []byte(data), Mode: machineapi.ApplyConfigurationRequest_AUTO,
			},
		)

		return err
	}
	ca := l.input.Options.SecretsBundle.Certs.Etcd
	legacy := string(l.config(machinetype.TypeControlPlane, noPatch))
	future := func(etcdFlag string) string {
		return string(l.config(machinetype.TypeControlPlane, func(cfg *v1alpha1.Config) {
			cfg.ClusterConfig.EtcdConfig = nil
		})) + futureSettings + fmt.Sprintf(etcdDocuments, ca.Crt, ca.Key, etcdFlag)
	}

	require.ErrorContains(t, apply(legacy+futureSettings), "inventedField")

	boots := m.Snapshot().Boots
	_, err := admin.Upgrade(t.Context(), installer+futureTalos, false, true)
	require.NoError(t, err)
	awaitReboot(t, m, boots)

	// The node is running again only if etcd has found its CA in the new document.
	require.NoError(t, apply(future("election-timeout")))
	require.NoError(t, admin.Reboot(t.Context()))
	awaitReboot(t, m, boots+1)
	require.Equal(t, []string{
		"EtcdCAConfig.inventedField", "InventedConfig", "a field of NetworkDefaultActionConfig",
		"a field of the v1alpha1 document",
	}, m.Snapshot().Ignored)
	require.Equal(t, future("election-timeout"), activeConfig(t, admin))

	t.Run("the fields of EtcdMemberConfig reach etcd", func(t *testing.T) {
		require.NoError(t, apply(future("no-such-flag")))
		require.NoError(t, admin.Reboot(t.Context()))
		require.Eventually(t, func() bool {
			return m.Snapshot().CrashLoop != nil
		}, waitTimeout, pollInterval)
		require.Contains(t, m.Snapshot().CrashLoop.Reason, "no-such-flag")
	})

	t.Run("it explains what it has to refuse", func(t *testing.T) {
		refusal := apply(string(l.config(machinetype.TypeControlPlane,
			func(cfg *v1alpha1.Config) { cfg.MachineConfig.MachineCA = nil },
		)))
		require.Regexp(t, `the lab simulates Talos v1.99.0 with .* rejects the machine config: .*CA`,
			refusal)

		require.ErrorContains(t, apply(string(l.config(machinetype.TypeControlPlane,
			func(cfg *v1alpha1.Config) { cfg.ClusterConfig.EtcdConfig = nil },
		))), "no CA for etcd")

		err := admin.Conn().Invoke(
			t.Context(), "/machine.MachineService/Invented", &emptypb.Empty{}, &emptypb.Empty{},
		)
		require.Equal(t, codes.Unimplemented, client.StatusCode(err))
		require.ErrorContains(t, err, "no call /machine.MachineService/Invented")
	})
}

// activeConfig reads the config without decoding it, which the Talos library could not do.
func activeConfig(t *testing.T, admin *client.Client) string {
	t.Helper()

	reply, err := cosi.NewStateClient(admin.Conn()).Get(t.Context(), &cosi.GetRequest{
		Namespace: configres.NamespaceName, Type: configres.MachineConfigType, Id: configres.ActiveID,
	})
	require.NoError(t, err)

	var spec configpb.MachineConfigSpec

	require.NoError(t, proto.Unmarshal(reply.GetResource().GetSpec().GetProtoSpec(), &spec))

	return string(spec.GetYamlMarshalled())
}
