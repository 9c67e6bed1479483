package machine_test

import (
	"context"
	"crypto/tls"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	machineapi "github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/client"
	clientconfig "github.com/siderolabs/talos/pkg/machinery/client/config"
	machineryconfig "github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/container"
	"github.com/siderolabs/talos/pkg/machinery/config/generate"
	machinetype "github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/siderolabs/talos/pkg/machinery/role"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"phoebe.dev/lab/machines/factory"
	"phoebe.dev/lab/machines/machine"
)

// lab is a set of machines, and the input for generating their configs.
type lab struct {
	t        *testing.T
	machines *machine.Lab
	input    *generate.Input
}

func newLab(t *testing.T, dir string) *lab {
	t.Helper()

	input, err := generate.NewInput("test", "https://127.201.0.1:6443", "1.36.3",
		generate.WithVersionContract(machineryconfig.TalosVersion1_13),
		generate.WithInstallDisk("/dev/sda"), generate.WithInstallImage(installer+oldTalos))
	require.NoError(t, err)

	return &lab{t: t, input: input, machines: newMachines(t, dir)}
}

func newMachines(t *testing.T, dir string) *machine.Lab {
	t.Helper()

	machines := machine.NewLab(machine.LabOptions{
		Dir: dir, Log: t.Logf,
		Factory: &factory.Factory{Dir: t.TempDir()},
		EnsureKubernetes: func(_ context.Context, version string) (string, error) {
			return filepath.Join(os.Getenv("LAB_TOOLS"), "kubernetes-"+version), nil
		},
	})
	t.Cleanup(machines.Close)

	return machines
}

func addMachine(t *testing.T, machines *machine.Lab, address string) *machine.Machine {
	t.Helper()

	m, err := machines.Add(machine.Options{
		Name: address, Address: netip.MustParseAddr(address), Arch: "amd64", Talos: bootMediaTalos,
	})
	require.NoError(t, err)

	return m
}

// config generates a machine config with the hostname "node", patches it, and returns its YAML.
func (l *lab) config(machineType machinetype.Type, patch func(*v1alpha1.Config)) []byte {
	l.t.Helper()

	provider, err := l.input.Config(machineType)
	require.NoError(l.t, err)

	provider, err = provider.PatchV1Alpha1(func(cfg *v1alpha1.Config) error {
		cfg.MachineConfig.MachineNetwork = &v1alpha1.NetworkConfig{NetworkHostname: "node"}
		patch(cfg)

		return nil
	})
	require.NoError(l.t, err)

	provider, err = container.New(provider.RawV1Alpha1()) // drops the HostnameConfig document
	require.NoError(l.t, err)

	data, err := provider.Bytes()
	require.NoError(l.t, err)

	return data
}

func noPatch(*v1alpha1.Config) {}

// addNode adds a machine, applies its first config, and returns it with an administrator's client.
func (l *lab) addNode(
	address string, machineType machinetype.Type,
) (*machine.Machine, *client.Client) {
	l.t.Helper()

	m := addMachine(l.t, l.machines, address)
	awaitStage(l.t, m, "maintenance")

	insecure := dialInsecure(l.t, address)
	_, err := insecure.ApplyConfiguration(l.t.Context(), &machineapi.ApplyConfigurationRequest{
		Data: l.config(machineType, noPatch),
	})
	require.NoError(l.t, err)
	require.Eventually(l.t, func() bool {
		return m.Snapshot().Configured
	}, waitTimeout, pollInterval)

	return m, l.adminClient(address)
}

func (l *lab) adminClient(address string) *client.Client {
	l.t.Helper()

	cert, err := l.input.Options.SecretsBundle.GenerateTalosAPIClientCertificate(
		role.MakeSet(role.Admin),
	)
	require.NoError(l.t, err)

	return dial(
		l.t,
		client.WithConfig(
			clientconfig.NewConfig(
				"test", []string{address}, l.input.Options.SecretsBundle.Certs.OS.Crt, cert,
			),
		),
	)
}

func dial(t *testing.T, options ...client.OptionFunc) *client.Client {
	t.Helper()

	c, err := client.New(t.Context(), append(options, client.WithGRPCDialOptions(
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: pollInterval, Multiplier: 1, MaxDelay: pollInterval},
		}),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
	))...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })

	return c
}

// dialInsecure connects to a machine in maintenance mode.
func dialInsecure(t *testing.T, address string) *client.Client {
	t.Helper()

	return dial(
		t, client.WithTLSConfig(&tls.Config{InsecureSkipVerify: true}),
		client.WithEndpoints(address),
	)
}

// awaitReboot waits until the machine is running, with a boot count above boots.
func awaitReboot(t *testing.T, m *machine.Machine, boots int) {
	t.Helper()
	require.Eventually(t, func() bool {
		snapshot := m.Snapshot()

		return snapshot.Boots > boots && snapshot.Stage == "running"
	}, waitTimeout, pollInterval)
}

func awaitStage(t *testing.T, m *machine.Machine, stage string) {
	t.Helper()
	require.Eventually(t, func() bool {
		return m.Snapshot().Stage == stage
	}, waitTimeout, pollInterval, "stage %s", stage)
}

func newBootstrappedNode(t *testing.T, address string) (*lab, *machine.Machine, *client.Client) {
	t.Helper()

	l := newLab(t, t.TempDir())
	m, admin := l.addNode(address, machinetype.TypeControlPlane)
	require.NoError(t, admin.Bootstrap(t.Context(), &machineapi.BootstrapRequest{}))
	awaitStage(t, m, "running")

	return l, m, admin
}
