package machine_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/cosi-project/runtime/pkg/safe"
	machineapi "github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/client"
	machinetype "github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/config/types/meta"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"

	"phoebe.dev/lab/machines/machine"
)

const (
	bootMediaTalos = "v1.14.0" // runs while the disk is empty
	oldTalos       = "v1.13.3" // installed by a node's first config
	newTalos       = "v1.14.2" // the upgrade target
	installer      = "factory.talos.dev/metal-installer/" +
		"376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba:"
	waitTimeout  = 120 * time.Second
	pollInterval = 50 * time.Millisecond
)

func TestApplyModeDependsOnTheChange(t *testing.T) {
	t.Parallel()

	l, m, admin := newBootstrappedNode(t, "127.201.0.1")
	live := l.config(machinetype.TypeControlPlane, func(cfg *v1alpha1.Config) {
		cfg.ClusterConfig.APIServerConfig.ExtraArgsConfig = meta.Args{
			"v": meta.NewArgValue("3", nil),
		}
	})
	needsReboot := l.config(machinetype.TypeControlPlane, func(cfg *v1alpha1.Config) {
		cfg.MachineConfig.MachineFiles = []*v1alpha1.MachineFile{{
			FileContent: "x", FilePermissions: 0o644, FilePath: "/var/x", FileOp: "create",
		}}
	})
	apiServerConfigVersion := func() string {
		found, err := safe.StateGetByID[*k8s.APIServerConfig](
			t.Context(), admin.COSI, k8s.APIServerConfigID,
		)
		require.NoError(t, err)

		return found.Metadata().Version().String()
	}
	apply := func(
		data []byte, mode machineapi.ApplyConfigurationRequest_Mode, dryRun bool,
	) (machineapi.ApplyConfigurationRequest_Mode, error) {
		reply, err := admin.ApplyConfiguration(t.Context(), &machineapi.ApplyConfigurationRequest{
			Data: data, Mode: mode, DryRun: dryRun,
		})

		return reply.GetMessages()[0].GetMode(), err
	}

	for range 2 {
		mode, err := apply(live, machineapi.ApplyConfigurationRequest_AUTO, false)
		require.NoError(t, err)
		require.Equal(t, machineapi.ApplyConfigurationRequest_NO_REBOOT, mode)
		require.Equal(t, "2", apiServerConfigVersion(), "reapplying a config keeps the version")
	}

	mode, err := apply(needsReboot, machineapi.ApplyConfigurationRequest_AUTO, true)
	require.NoError(t, err)
	require.Equal(t, machineapi.ApplyConfigurationRequest_REBOOT, mode)

	_, err = admin.ApplyConfiguration(t.Context(), &machineapi.ApplyConfigurationRequest{
		Data: needsReboot, Mode: machineapi.ApplyConfigurationRequest_NO_REBOOT,
	})
	require.Equal(t, codes.InvalidArgument, client.StatusCode(err))
	require.Equal(t, 2, m.Snapshot().Boots, "only the installation rebooted the machine")
}

func TestBootFaults(t *testing.T) {
	t.Parallel()

	_, m, admin := newBootstrappedNode(t, "127.201.0.2")
	upgrade := func() {
		boots := m.Snapshot().Boots
		_, err := admin.Upgrade(t.Context(), installer+newTalos, false, true)
		require.NoError(t, err)
		awaitReboot(t, m, boots)
	}

	require.NoError(t, m.InjectFault("fallback")) // the next boot uses the previous Talos
	upgrade()
	require.Equal(t, oldTalos, m.Snapshot().TalosVersion)
	upgrade()
	require.Equal(t, newTalos, m.Snapshot().TalosVersion)

	require.NoError(t, m.InjectFault("refuse-pull")) // only affects an image that it does not have
	_, err := admin.Upgrade(t.Context(), installer+oldTalos, false, true)
	require.ErrorContains(t, err, "the registry refused")

	require.NoError(t, m.InjectFault("boot-fails"))
	require.NoError(t, admin.Reboot(t.Context()))
	require.Eventually(t, func() bool {
		return m.Snapshot().BootID == ""
	}, waitTimeout, pollInterval)
	require.Never(t, func() bool { return m.Snapshot().BootID != "" }, time.Second, pollInterval)
	require.NoError(t, m.InjectFault("clear"))
	awaitStage(t, m, "running")

	isOpen := func(outage machine.Outage) bool { return outage.Until == nil }

	require.Eventually(t, func() bool {
		return !slices.ContainsFunc(m.Snapshot().Outages, isOpen)
	}, waitTimeout, pollInterval)
	require.Len(t, m.Snapshot().Outages, 3, "two upgrades and the failed boot")

	require.NoError(t, m.InjectFault("wipe-on-boot"))
	require.NoError(t, admin.Reboot(t.Context()))
	awaitStage(t, m, "maintenance")
	require.Nil(t, m.Snapshot().Outages[3].Until, "the outage from the wipe does not end")
	require.ErrorContains(t, m.InjectFault("nonsense"), "--list")
}

func TestHangFaultTimesOutNewConnections(t *testing.T) {
	t.Parallel()

	const address = "127.201.0.8"

	m := addMachine(t, newMachines(t, t.TempDir()), address)
	connect := func() error {
		connection, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Second}, "tcp",
			address+":50000", &tls.Config{InsecureSkipVerify: true})
		if err == nil {
			_ = connection.Close()
		}

		return err
	}
	connects := func() bool { return connect() == nil }
	require.Eventually(t, connects, waitTimeout, pollInterval)

	require.NoError(t, m.InjectFault("hang"))
	require.ErrorIs(t, connect(), context.DeadlineExceeded)

	require.NoError(t, m.InjectFault("clear"))
	require.Eventually(t, connects, waitTimeout, pollInterval)
}

// runInstaller installs newTalos without rebooting, and returns the installer's exit code.
func runInstaller(t *testing.T, admin *client.Client, onProgress func()) (code int32, err error) {
	t.Helper()

	request := &machineapi.LifecycleServiceUpgradeRequest{
		Source: &machineapi.InstallArtifactsSource{ImageName: installer + newTalos},
	}
	stream, err := admin.LifecycleClient.Upgrade(t.Context(), request)
	require.NoError(t, err)

	for {
		response, err := stream.Recv()
		onProgress()

		if errors.Is(err, io.EOF) {
			return code, nil
		}

		if err != nil {
			return code, err
		}

		code = response.GetProgress().GetExitCode()
	}
}

func TestUpgradeFaults(t *testing.T) {
	t.Parallel()

	_, m, admin := newBootstrappedNode(t, "127.201.0.7")
	rebootAndExpect := func(version string, modes ...client.RebootMode) {
		boots := m.Snapshot().Boots

		require.NoError(t, admin.Reboot(t.Context(), modes...))
		require.NoError(t, admin.Reboot(t.Context(), modes...), "a repeated request is accepted")
		awaitStage(t, m, "rebooting")

		_, err := admin.Version(t.Context())
		require.NoError(t, err, "the API stays up during shutdown")
		awaitReboot(t, m, boots)
		require.Equal(t, version, m.Snapshot().TalosVersion)
	}

	require.NoError(t, m.InjectFault("installer-fails"))

	code, err := runInstaller(t, admin, func() {})
	require.NoError(t, err)
	require.Equal(t, int32(1), code)

	first, started := make(chan error), make(chan struct{})

	go func() {
		_, err := runInstaller(t, admin, sync.OnceFunc(func() { close(started) }))
		first <- err
	}()

	<-started

	_, err = runInstaller(t, admin, func() {})
	require.ErrorContains(t, err, "another installation/upgrade is already in progress")
	require.NoError(t, <-first)

	require.NoError(t, m.InjectFault("busy-volume")) // the shutdown fails and reverts the upgrade
	rebootAndExpect(oldTalos)

	_, err = runInstaller(t, admin, func() {})
	require.NoError(t, err)
	require.NoError(t, m.InjectFault("cold-boot-fails")) // a kexec reboot still works
	require.NoError(t, m.InjectFault("lose-disk"))
	rebootAndExpect(newTalos)

	disks := func() int {
		all, err := safe.StateListAll[*block.Disk](t.Context(), admin.COSI)
		require.NoError(t, err)

		return all.Len()
	}
	require.Equal(t, 2, disks(), "one of the three disks is missing")
	require.NoError(t, admin.Reboot(t.Context(), client.WithPowerCycle))
	require.Eventually(t, func() bool {
		return m.Snapshot().BootID == ""
	}, waitTimeout, pollInterval)
	require.Never(t, func() bool { return m.Snapshot().BootID != "" }, 2*time.Second, pollInterval)
	require.NoError(t, m.InjectFault("clear"))
	awaitStage(t, m, "running")
	require.Equal(t, 3, disks())
}

func TestDiskPersistsAcrossLabRestarts(t *testing.T) {
	t.Parallel()

	dir := t.TempDir()
	l := newLab(t, dir)
	m, admin := l.addNode("127.201.0.3", machinetype.TypeControlPlane)
	require.NoError(t, admin.Bootstrap(t.Context(), &machineapi.BootstrapRequest{}))
	awaitStage(t, m, "running")
	l.machines.Close()

	again := addMachine(t, newMachines(t, dir), "127.201.0.3")
	awaitStage(t, again, "running")
	require.Equal(t, oldTalos, again.Snapshot().TalosVersion)

	require.NoError(t, again.InjectFault("wipe"))
	awaitStage(t, again, "maintenance")
	require.Equal(t, bootMediaTalos, again.Snapshot().TalosVersion)
}

func TestMaintenanceModeWithTalosInstalled(t *testing.T) {
	t.Parallel()

	l := newLab(t, t.TempDir())
	m, admin := l.addNode("127.201.0.6", machinetype.TypeControlPlane)
	require.NoError(t, admin.Bootstrap(t.Context(), &machineapi.BootstrapRequest{}))
	awaitStage(t, m, "running")

	// Wiping only STATE returns the node to maintenance mode and keeps its data.
	require.NoError(t, admin.ResetGeneric(t.Context(), &machineapi.ResetRequest{
		Reboot:                 true,
		SystemPartitionsToWipe: []*machineapi.ResetPartitionSpec{{Label: "STATE", Wipe: true}},
	}))
	awaitStage(t, m, "maintenance")
	require.Equal(t, oldTalos, m.Snapshot().TalosVersion)

	insecure := dialInsecure(t, "127.201.0.6")
	labels := func() (labels []string) {
		volumes, err := safe.StateListAll[*block.DiscoveredVolume](t.Context(), insecure.COSI)
		require.NoError(t, err)

		for volume := range volumes.All() {
			labels = append(labels, volume.TypedSpec().PartitionLabel)
		}

		return labels
	}
	require.Contains(t, labels(), "EPHEMERAL")
	require.NotContains(t, labels(), "STATE")

	_, err := insecure.ApplyConfiguration(t.Context(), &machineapi.ApplyConfigurationRequest{
		Data: l.config(machinetype.TypeControlPlane, noPatch),
	})
	require.NoError(t, err)
	awaitStage(t, m, "running") // etcd starts from its old data, without a bootstrap

	require.ErrorContains(t, m.InjectFault("used"), "needs a version")
	require.NoError(t, m.InjectFault("used@v1.12.4")) // a new disk with this Talos and no config
	awaitStage(t, m, "maintenance")
	require.Equal(t, "v1.12.4", m.Snapshot().TalosVersion)
	require.NotContains(t, labels(), "EPHEMERAL")

	const (
		newDocument = "---\nkind: HostnameConfig\n---\n" +
			"apiVersion: v1alpha1\nkind: KubeSpanConfig\n"
		documentError = `error decoding document v1alpha1/KubeSpanConfig/ (line 4): ` +
			`"KubeSpanConfig" "v1alpha1": not registered`
		versionError = "Kubernetes 1.36.3 is too new to be used with Talos 1.12.4"
	)

	for text, data := range map[string]string{
		documentError: newDocument,
		versionError:  string(l.config(machinetype.TypeWorker, noPatch)),
	} {
		_, err := insecure.ApplyConfiguration(t.Context(), &machineapi.ApplyConfigurationRequest{
			Data: []byte(data),
		})
		require.ErrorContains(t, err, text)
	}

	require.Equal(t, "maintenance", m.Snapshot().Stage)
}

func TestResetIsNotUndoneByLateWrites(t *testing.T) {
	t.Parallel()

	const address = "127.201.0.9"

	dir := t.TempDir()
	l := newLab(t, dir)
	m, admin := l.addNode(address, machinetype.TypeControlPlane)
	require.NoError(t, admin.Bootstrap(t.Context(), &machineapi.BootstrapRequest{}))

	// The node writes this file whenever it is missing.
	ephemeral := filepath.Join(dir, address, "ephemeral")
	require.Eventually(t, func() bool {
		_, err := os.Stat(filepath.Join(ephemeral, "lib/kubelet/pki/kubelet-client-current.pem"))

		return err == nil
	}, waitTimeout, pollInterval)

	// A full STATE takes long to wipe, so the node keeps running after EPHEMERAL is gone.
	state := filepath.Join(dir, address, "state")
	for i := range 20_000 {
		require.NoError(t, os.Mkdir(filepath.Join(state, strconv.Itoa(i)), 0o700))
	}

	require.NoError(t, admin.ResetGeneric(t.Context(), &machineapi.ResetRequest{
		Reboot: true,
		SystemPartitionsToWipe: []*machineapi.ResetPartitionSpec{
			{Label: "EPHEMERAL", Wipe: true}, {Label: "STATE", Wipe: true},
		},
	}))
	awaitStage(t, m, "maintenance")
	require.NoDirExists(t, ephemeral)
	require.NoDirExists(t, state)
}

func TestWorkerAPINeedsAControlPlaneNode(t *testing.T) {
	t.Parallel()

	l := newLab(t, t.TempDir())
	_, worker := l.addNode("127.201.0.4", machinetype.TypeWorker)

	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()

	_, err := worker.Version(ctx)
	require.Error(t, err)
	l.addNode("127.201.0.5", machinetype.TypeControlPlane)

	_, err = worker.Version(t.Context())
	require.NoError(t, err)
}
