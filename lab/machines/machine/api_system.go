package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/cosi-project/runtime/pkg/safe"
	"github.com/siderolabs/talos/pkg/machinery/api/common"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/api/storage"
	"github.com/siderolabs/talos/pkg/machinery/compatibility"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/factory"
)

const installerDuration = 300 * time.Millisecond

var errNoCRI = status.Error(
	codes.Unavailable,
	"error connecting to containerd: failed to dial \"/run/containerd/containerd.sock\"",
)

// Version returns the running Talos version.
func (s *server) Version(context.Context, *emptypb.Empty) (*machine.VersionResponse, error) {
	return &machine.VersionResponse{Messages: []*machine.Version{{
		Version: &machine.VersionInfo{
			Tag: s.build.Version, GoVersion: "simulated", Os: "linux", Arch: s.Arch,
		},
		Platform: &machine.PlatformInfo{Name: "metal", Mode: "metal"},
		Features: &machine.FeaturesInfo{Rbac: true},
	}}}, nil
}

// Reboot starts a reboot and returns at once. The default mode uses kexec.
func (s *server) Reboot(
	_ context.Context, in *machine.RebootRequest,
) (*machine.RebootResponse, error) {
	actor := s.requestSequence(sequence{
		name:  "reboot",
		stage: runtime.MachineStageRebooting,
		kexec: in.GetMode() == machine.RebootRequest_DEFAULT,
	})

	return &machine.RebootResponse{Messages: []*machine.Reboot{{ActorId: actor}}}, nil
}

// ImagePull pulls an image. This legacy call is the only one up to Talos 1.12.
func (s *server) ImagePull(
	ctx context.Context, in *machine.ImagePullRequest,
) (*machine.ImagePullResponse, error) {
	if !s.criStatus().Healthy {
		return nil, errNoCRI
	}

	err := s.pull(ctx, in.GetNamespace(), in.GetReference())

	return &machine.ImagePullResponse{Messages: []*machine.ImagePull{{}}}, err
}

// imageService implements the image API of Talos 1.13 and later.
type imageService struct {
	machine.UnimplementedImageServiceServer
	*runningTalos
}

// Pull pulls an image.
func (s imageService) Pull(
	in *machine.ImageServicePullRequest,
	stream grpc.ServerStreamingServer[machine.ImageServicePullResponse],
) error {
	// The containerd that runs in memory, which talosctl debug uses, is always there.
	if in.GetContainerd().GetDriver() == common.ContainerDriver_CRI && !s.criStatus().Healthy {
		return errNoCRI
	}

	namespace := in.GetContainerd().GetNamespace()
	if err := s.pull(stream.Context(), namespace, in.GetImageRef()); err != nil {
		return err
	}

	return stream.Send(&machine.ImageServicePullResponse{
		Response: &machine.ImageServicePullResponse_Name{Name: in.GetImageRef()},
	})
}

// upgrade simulates the installer, passing its output to report. The build that it replaces
// becomes the only fallback.
func (t *runningTalos) upgrade(ctx context.Context, image string, report func(string)) error {
	wanted, err := t.pullInstaller(ctx, image)
	if err != nil {
		return err
	}

	report("running Talos installer " + wanted.Version)

	installed, err := t.disk.installation()
	if err == nil {
		err = checkUpgradePath(wanted, t.build)
	}

	if t.consumeFault(faultInstallerFails) {
		err = errors.New(
			"failed to copy /usr/install/vmlinuz to /boot/B/vmlinuz: no space left on device",
		)
	}

	if !controlplane.Sleep(ctx, t.duration(installerDuration, realisticInstallerDuration)) {
		return ctx.Err()
	}

	if err != nil {
		return err
	}

	// The upgrade API of Talos 1.13 and later does not pass the config's kernel arguments on.
	var extraArgs []string
	if cfg := t.config(); cfg != nil && !t.talosAtLeast("v1.13") {
		extraArgs = cfg.Machine().Install().ExtraKernelArgs()
	}

	wanted.GrubCmdline = t.grubCmdline(t.config(), extraArgs)
	installed.Active, installed.Previous = &wanted, installed.Active
	t.logLab("upgraded from %s to %s", t.build.Version, wanted.Version)

	t.Machine.mutex.Lock()
	t.upgrades++
	t.Machine.mutex.Unlock()
	report("installation of " + wanted.Version + " complete")

	return t.writeToDisk(func() error { return t.disk.setInstallation(installed) })
}

// checkUpgradePath fails if the wanted Talos version does not support upgrades from the host's.
func checkUpgradePath(wanted, host talosBuild) error {
	if factory.IsNewerTalos(wanted.Version) { // only its own installer has the rule
		return nil
	}

	next, err := compatibility.ParseTalosVersion(&machine.VersionInfo{Tag: wanted.Version})
	current, currentErr := compatibility.ParseTalosVersion(&machine.VersionInfo{Tag: host.Version})

	if err := errors.Join(err, currentErr); err != nil {
		return err
	}

	return next.UpgradeableFrom(current)
}

// Upgrade installs an image and reboots. This legacy call is the only one up to Talos 1.12.
func (s *server) Upgrade(
	ctx context.Context, in *machine.UpgradeRequest,
) (*machine.UpgradeResponse, error) {
	if s.systemDiskPath == "" {
		return nil, status.Error(codes.FailedPrecondition, "Talos is not installed")
	}

	if _, err := s.pullInstaller(ctx, in.GetImage()); err != nil {
		return nil, fmt.Errorf("error validating installer image %q: %w", in.GetImage(), err)
	}

	if s.isControlPlane() && !in.GetForce() && !in.GetPreserve() {
		if _, err := s.EtcdMemberList(ctx, nil); err != nil {
			return nil, fmt.Errorf("error validating etcd for upgrade: %w", err)
		}
	}

	actor := s.requestSequence(sequence{
		name:  "upgrade",
		stage: runtime.MachineStageUpgrading,
		kexec: in.GetRebootMode() == machine.UpgradeRequest_DEFAULT,
		afterStop: func() error {
			return s.upgrade(context.Background(), in.GetImage(), func(line string) {
				s.logKernel("%s", line)
			})
		},
	})

	return &machine.UpgradeResponse{
		Messages: []*machine.Upgrade{{Ack: "Upgrade request received", ActorId: actor}},
	}, nil
}

// lifecycleService implements the upgrade API of Talos 1.13 and later.
type lifecycleService struct {
	machine.UnimplementedLifecycleServiceServer
	*runningTalos
}

// Upgrade installs an image without rebooting, and streams the installer's output and exit code.
func (s lifecycleService) Upgrade(
	in *machine.LifecycleServiceUpgradeRequest,
	stream grpc.ServerStreamingServer[machine.LifecycleServiceUpgradeResponse],
) error {
	if !s.installMutex.TryLock() {
		return status.Error(
			codes.FailedPrecondition, "another installation/upgrade is already in progress",
		)
	}
	defer s.installMutex.Unlock()

	if s.systemDiskPath == "" {
		return status.Error(codes.FailedPrecondition, "machine is not installed")
	}

	if _, err := s.pullInstaller(stream.Context(), in.GetSource().GetImageName()); err != nil {
		return err
	}

	report := func(line string) {
		// A failed send does not stop the installer.
		_ = stream.Send(&machine.LifecycleServiceUpgradeResponse{
			Progress: &machine.LifecycleServiceInstallProgress{
				Response: &machine.LifecycleServiceInstallProgress_Message{Message: line},
			},
		})
	}
	code := &machine.LifecycleServiceInstallProgress_ExitCode{}

	if err := s.upgrade(stream.Context(), in.GetSource().GetImageName(), report); err != nil {
		report("Error: " + err.Error())

		code.ExitCode = 1
	}

	return stream.Send(&machine.LifecycleServiceUpgradeResponse{
		Progress: &machine.LifecycleServiceInstallProgress{Response: code},
	})
}

// Reset wipes the system disk or the given partitions. A graceful reset wipes nothing if the node
// cannot leave etcd.
func (s *server) Reset(
	_ context.Context, in *machine.ResetRequest,
) (*machine.ResetResponse, error) {
	wipe := s.disk.wipe
	if len(in.GetSystemPartitionsToWipe()) > 0 {
		wipe = func() error { return nil }
	}

	for _, partition := range in.GetSystemPartitionsToWipe() {
		folder, ok := s.disk.partitions()[partition.GetLabel()]
		if !ok {
			return nil, status.Errorf(
				codes.NotFound, "failed to get volume status with label %q", partition.GetLabel(),
			)
		}

		wipeEarlier := wipe
		wipe = func() error { return errors.Join(wipeEarlier(), os.RemoveAll(folder)) }
	}

	actor := s.requestSequence(sequence{
		name:      "reset",
		stage:     runtime.MachineStageResetting,
		powersOff: !in.GetReboot(),
		kexec:     len(in.GetSystemPartitionsToWipe()) > 0,
		beforeStop: func(ctx context.Context) error {
			controlPlane, _ := s.controlPlaneAndKubelet()
			if controlPlane != nil && in.GetGraceful() {
				if err := controlPlane.LeaveEtcd(ctx); err != nil {
					return fmt.Errorf("leaving etcd: %w", err)
				}
			}

			s.setDiscoveryMember(nil)

			return nil
		},
		afterStop: func() error {
			s.unmount()

			return wipe()
		},
	})

	return &machine.ResetResponse{Messages: []*machine.Reset{{ActorId: actor}}}, nil
}

// Disks returns one fixed disk. Clients only call it to detect maintenance mode.
func (s *server) Disks(context.Context, *emptypb.Empty) (*storage.DisksResponse, error) {
	disk := &storage.Disk{
		DeviceName: "/dev/sda",
		Model:      "Simulated",
		Size:       64 << 30,
		Type:       storage.Disk_SSD,
		SystemDisk: s.systemDiskPath == "/dev/sda",
	}

	return &storage.DisksResponse{Messages: []*storage.Disks{{Disks: []*storage.Disk{disk}}}}, nil
}

// BlockDeviceWipe wipes the system disk, STATE or EPHEMERAL. It needs maintenance mode.
func (s *server) BlockDeviceWipe(
	ctx context.Context, in *storage.BlockDeviceWipeRequest,
) (*storage.BlockDeviceWipeResponse, error) {
	volumes, err := safe.StateListAll[*block.VolumeStatus](ctx, s.state)
	if err != nil {
		return nil, err
	}

	for _, device := range in.GetDevices() {
		name := device.GetDevice()

		for volume := range volumes.All() {
			spec := volume.TypedSpec()
			inUse := name == filepath.Base(spec.Location) ||
				name == filepath.Base(spec.ParentLocation)
			if inUse && !device.GetSkipVolumeCheck() {
				return nil, status.Errorf(
					codes.FailedPrecondition, "blockdevice %q is in use by volume %q", name,
					volume.Metadata().ID(),
				)
			}
		}

		if s.config() != nil {
			return nil, status.Errorf(
				codes.FailedPrecondition, "block device %q is mounted or in use", name,
			)
		}

		if err := s.wipe(ctx, name, device.GetDropPartition()); err != nil {
			return nil, err
		}
	}

	return &storage.BlockDeviceWipeResponse{
		Messages: []*storage.BlockDeviceWipe{{}},
	}, s.publishVolumes()
}

func (t *runningTalos) wipe(ctx context.Context, device string, dropPartition bool) error {
	if device == filepath.Base(t.systemDiskPath) {
		return t.disk.wipe()
	}

	partition, err := safe.StateGetByID[*block.DiscoveredVolume](ctx, t.state, device)
	if err != nil {
		return status.Errorf(codes.NotFound, "blockdevice %q not found", device)
	}

	folder, ok := t.disk.partitions()[partition.TypedSpec().PartitionLabel]
	if !ok {
		return status.Errorf(codes.Unimplemented, "the lab cannot wipe %q", device)
	}

	err = os.RemoveAll(folder)
	if !dropPartition {
		err = errors.Join(err, os.Mkdir(folder, 0o700))
	}

	return err
}
