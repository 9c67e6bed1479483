package machine

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/siderolabs/talos/pkg/machinery/api/cluster"
	"github.com/siderolabs/talos/pkg/machinery/api/common"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"phoebe.dev/lab/machines/controlplane"
)

// ServiceList returns each service's state, health and latest event.
func (s *server) ServiceList(
	context.Context, *emptypb.Empty,
) (*machine.ServiceListResponse, error) {
	list := &machine.ServiceList{}

	for _, service := range s.services() {
		now := timestamppb.Now()
		list.Services = append(list.Services, &machine.ServiceInfo{
			Id: service.Name, State: string(service.State),
			Events: &machine.ServiceEvents{
				Events: []*machine.ServiceEvent{{
					Msg: service.Message, State: string(service.State), Ts: now,
				}},
			},
			Health: &machine.ServiceHealth{
				Unknown:    service.Unknown || service.State != controlplane.Running,
				Healthy:    service.Healthy,
				LastChange: now,
			},
		})
	}

	return &machine.ServiceListResponse{Messages: []*machine.ServiceList{list}}, nil
}

// Events streams new events. It sends an empty one first, which clients wait for.
func (s *server) Events(
	in *machine.EventsRequest, stream machine.MachineService_EventsServer,
) error {
	watcher, stop := s.events.watch()
	defer stop()

	event := &machine.Event{Data: &anypb.Any{}, ActorId: in.GetWithActorId()}

	for {
		if err := stream.Send(event); err != nil {
			return err
		}

		select {
		case event = <-watcher:
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

// Dmesg streams the simulated kernel log, which shares a file with machined's log.
func (s *server) Dmesg(in *machine.DmesgRequest, stream machine.MachineService_DmesgServer) error {
	return s.sendLog("machined", -1, in.GetFollow(), stream)
}

// Logs streams the log of a service or of a static pod's container.
func (s *server) Logs(in *machine.LogsRequest, stream machine.MachineService_LogsServer) error {
	name := in.GetId()

	if in.GetNamespace() == constants.K8sContainerdNamespace && name != "kubelet" {
		var err error
		if name, err = s.containerLogName(name); err != nil {
			return err
		}
	}

	return s.sendLog(name, int(in.GetTailLines()), in.GetFollow(), stream)
}

// sendLog streams the last lines of a log, or all of it if lines is negative.
func (t *runningTalos) sendLog(
	name string, lines int, follow bool, stream grpc.ServerStreamingServer[common.Data],
) error {
	file, err := os.Open(filepath.Join(t.logDir(), filepath.Base(name)+".log"))
	if err != nil {
		return status.Errorf(codes.NotFound, "log %q was not registered", name)
	}
	defer file.Close()

	content, err := io.ReadAll(file)
	if all := bytes.SplitAfter(content, []byte("\n")); lines >= 0 && len(all) > lines+1 {
		content = bytes.Join(all[len(all)-lines-1:], nil)
	}

	for {
		err = errors.Join(err, sendChunks(bytes.NewReader(content), stream))
		if err != nil || !follow || !controlplane.Sleep(stream.Context(), pollPeriod) {
			return err
		}

		content, err = io.ReadAll(file)
	}
}

// sendChunks streams a reader's content in messages of up to 64 KiB.
func sendChunks(from io.Reader, stream grpc.ServerStreamingServer[common.Data]) error {
	chunk := make([]byte, 64<<10)

	for {
		n, err := from.Read(chunk)
		if n > 0 {
			if err := stream.Send(&common.Data{Bytes: bytes.Clone(chunk[:n])}); err != nil {
				return err
			}
		}

		if err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}

			return err
		}
	}
}

// open opens a file or folder under the node's /var. No other part of the filesystem is simulated.
func (t *runningTalos) open(name string) (*os.File, error) {
	root, rest, err := t.resolve(name)
	if err == nil {
		defer root.Close()

		var file *os.File
		if file, err = root.Open(rest); err == nil {
			return file, nil
		}
	}

	if errors.Is(err, fs.ErrNotExist) {
		return nil, status.Errorf(codes.Unknown, "lstat %s: no such file or directory", name)
	}

	return nil, err
}

// Read streams a file under /var, the boot ID, /proc/modules, /proc/mounts or a configured sysctl.
func (s *server) Read(in *machine.ReadRequest, stream machine.MachineService_ReadServer) error {
	if in.GetPath() == "/proc/sys/kernel/random/boot_id" {
		return stream.Send(&common.Data{Bytes: []byte(s.bootID + "\n")})
	}

	if in.GetPath() == "/proc/modules" {
		return sendChunks(bytes.NewReader(s.procModules()), stream)
	}

	if controlPlane, _ := s.controlPlaneAndKubelet(); controlPlane != nil &&
		controlPlane.EtcdStatus().State == controlplane.Running {
		// Nothing else has a process ID in the lab.
		switch in.GetPath() {
		case "/sys/fs/cgroup/" + constants.CgroupEtcd + "/cgroup.procs":
			return stream.Send(&common.Data{Bytes: []byte("2379\n")})
		case "/proc/2379/cmdline":
			return stream.Send(&common.Data{Bytes: etcdCommandLine(controlPlane)})
		}
	}

	if in.GetPath() == "/proc/mounts" {
		return sendChunks(bytes.NewReader(s.procMounts()), stream)
	}

	if key, ok := strings.CutPrefix(in.GetPath(), "/proc/sys/"); ok {
		return stream.Send(&common.Data{
			Bytes: []byte(s.config().SysctlConfig()[strings.ReplaceAll(key, "/", ".")] + "\n"),
		})
	}

	file, err := s.open(in.GetPath())
	if err != nil {
		return err
	}
	defer file.Close()

	return sendChunks(file, stream)
}

// etcdCommandLine has the flags with which etcd runs. Up to Talos 1.14, those are the boot's.
func etcdCommandLine(controlPlane *controlplane.ControlPlane) []byte {
	if membership, _ := controlPlane.Membership(); membership.Service != nil {
		return []byte("etcd\x00" + strings.Join(membership.Service.Args, "\x00") + "\x00")
	}

	line := []byte("etcd\x00--data-dir=" + constants.EtcdDataPath + "\x00")

	for name, values := range controlPlane.Config.Cluster().Etcd().ExtraArgs() {
		for _, value := range values {
			line = fmt.Appendf(line, "--%s=%s\x00", name, value)
		}
	}

	return line
}

// List streams a folder's own entry, followed by its direct children.
func (s *server) List(in *machine.ListRequest, stream machine.MachineService_ListServer) error {
	folder, err := s.open(in.GetRoot())
	if err != nil {
		return err
	}
	defer folder.Close()

	entries, err := folder.Readdir(-1)
	if err != nil {
		return err
	}

	root := &machine.FileInfo{
		Name: in.GetRoot(), RelativeName: ".", IsDir: true, Mode: uint32(fs.ModeDir | 0o755),
	}
	if err := stream.Send(root); err != nil {
		return err
	}

	for _, entry := range entries {
		if err := stream.Send(&machine.FileInfo{
			Name:         path.Join(in.GetRoot(), entry.Name()),
			RelativeName: entry.Name(),
			Size:         entry.Size(),
			Mode:         uint32(entry.Mode()),
			Modified:     entry.ModTime().Unix(),
			IsDir:        entry.IsDir(),
		}); err != nil {
			return err
		}
	}

	return nil
}

// DiskUsage sends the total size of each path under /var, but not of what is below it.
func (s *server) DiskUsage(
	in *machine.DiskUsageRequest, stream machine.MachineService_DiskUsageServer,
) error {
	for _, name := range in.GetPaths() {
		usage := &machine.DiskUsageInfo{Name: name, RelativeName: "."}
		add := func(_ string, entry fs.DirEntry, err error) error {
			if err != nil {
				return err
			}

			info, err := entry.Info()
			if err == nil {
				usage.Size += info.Size()
			}

			return err
		}

		relative := strings.TrimPrefix(path.Clean(name), "/var/")
		if err := fs.WalkDir(os.DirFS(s.disk.ephemeral()), relative, add); err != nil {
			usage.Error = err.Error()
		}

		if err := stream.Send(usage); err != nil {
			return err
		}
	}

	return nil
}

// Copy streams a single file as a .tar.gz archive.
func (s *server) Copy(in *machine.CopyRequest, stream machine.MachineService_CopyServer) error {
	file, err := s.open(in.GetRootPath())
	if err != nil {
		return err
	}
	defer file.Close()

	content, err := io.ReadAll(file)
	if err != nil {
		return err
	}

	return sendArchive(path.Base(in.GetRootPath()), content, stream)
}

// Kubeconfig sends an administrator's kubeconfig for the cluster's endpoint.
func (s *server) Kubeconfig(
	_ *emptypb.Empty, stream machine.MachineService_KubeconfigServer,
) error {
	if !s.isControlPlane() {
		return errNotControlPlane
	}

	kubeconfig, err := controlplane.AdminKubeconfig(
		s.config(), s.config().K8sClusterConfig().ClusterEndpoint().String(),
	)
	if err != nil {
		return err
	}

	return sendArchive("kubeconfig", kubeconfig, stream)
}

func sendArchive(
	name string, content []byte, stream grpc.ServerStreamingServer[common.Data],
) error {
	var archive bytes.Buffer

	compressed := gzip.NewWriter(&archive)
	files := tar.NewWriter(compressed)
	err := files.WriteHeader(&tar.Header{
		Typeflag: tar.TypeReg, Name: name, Size: int64(len(content)), Mode: 0o600,
	})
	_, writeErr := files.Write(content)

	// Talos does not finish a kubeconfig's archive, which therefore has no padding.
	if name != "kubeconfig" {
		err = errors.Join(err, files.Close())
	}

	if err := errors.Join(err, writeErr, compressed.Close()); err != nil {
		return err
	}

	return sendChunks(&archive, stream)
}

// HealthCheck waits until every node of the cluster is healthy, and streams its progress.
func (s *server) HealthCheck(
	in *cluster.HealthCheckRequest, stream cluster.ClusterService_HealthCheckServer,
) error {
	ctx, cancel := context.WithTimeout(stream.Context(), in.GetWaitTimeout().AsDuration())
	defer cancel()

	for last := ""; ; {
		problem := s.clusterProblem()

		if line := "waiting for all nodes to be healthy: " + cmp.Or(problem, "OK"); line != last {
			last = line
			if err := stream.Send(&cluster.HealthCheckProgress{Message: line}); err != nil {
				return err
			}
		}

		if problem == "" {
			return nil
		}

		if !controlplane.Sleep(ctx, pollPeriod) {
			return status.Error(codes.DeadlineExceeded, problem)
		}
	}
}

// clusterProblem describes the first unhealthy node, or returns "" if all are healthy.
func (t *runningTalos) clusterProblem() string {
	for _, m := range t.lab.Machines() {
		member := m.discoveryMember()

		if member == nil || member.clusterID != clusterID(t.config()) {
			continue
		}

		other := m.currentTalos()
		if other == nil || other.config() == nil || !other.isReachable() {
			return fmt.Sprintf("%s is unreachable", m.Address)
		}

		if !other.isStage(runtime.MachineStageRunning) {
			return fmt.Sprintf("%s is not running", m.Address)
		}

		if unmet := other.unmetConditions(); len(unmet) > 0 {
			return fmt.Sprintf("%s: %s", m.Address, unmet[0].Reason)
		}

		if other.kubernetesNode().Spec.Unschedulable {
			return fmt.Sprintf("%s is not schedulable", m.Address)
		}
	}

	return ""
}
