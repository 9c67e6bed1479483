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

func (s *server) ServiceList(context.Context, *emptypb.Empty) (*machine.ServiceListResponse, error) {
	list := &machine.ServiceList{}

	for _, service := range s.services() {
		now := timestamppb.Now()
		list.Services = append(list.Services, &machine.ServiceInfo{
			Id: service.Name, State: string(service.State),
			Events: &machine.ServiceEvents{Events: []*machine.ServiceEvent{{Msg: service.Message, State: string(service.State), Ts: now}}},
			Health: &machine.ServiceHealth{Unknown: service.Unknown || service.State != controlplane.Running, Healthy: service.Healthy, LastChange: now},
		})
	}

	return &machine.ServiceListResponse{Messages: []*machine.ServiceList{list}}, nil
}

// Events streams what happens. The first event is empty: clients wait for it.
func (s *server) Events(in *machine.EventsRequest, stream machine.MachineService_EventsServer) error {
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

func anyOf(kind string, value []byte) *anypb.Any { return &anypb.Any{TypeUrl: kind, Value: value} }

func (s *server) Dmesg(in *machine.DmesgRequest, stream machine.MachineService_DmesgServer) error {
	return s.sendLog("machined", -1, in.GetFollow(), stream)
}

func (s *server) Logs(in *machine.LogsRequest, stream machine.MachineService_LogsServer) error {
	name := in.GetId()

	if in.GetNamespace() == constants.K8sContainerdNamespace && name != "kubelet" {
		var err error
		if name, err = s.containerLog(name); err != nil {
			return err
		}
	}

	return s.sendLog(name, int(in.GetTailLines()), in.GetFollow(), stream)
}

// sendLog sends the last lines of a log; all of them where lines is negative.
func (b *boot) sendLog(name string, lines int, follow bool, stream grpc.ServerStreamingServer[common.Data]) error {
	file, err := os.Open(filepath.Join(b.logDir(), filepath.Base(name)+".log"))
	if err != nil {
		return status.Errorf(codes.NotFound, "log %q was not registered", name)
	}
	defer file.Close()

	content, err := io.ReadAll(file)
	if all := bytes.SplitAfter(content, []byte("\n")); lines >= 0 && len(all) > lines+1 {
		content = bytes.Join(all[len(all)-lines-1:], nil)
	}

	for {
		if err := errors.Join(err, send(bytes.NewReader(content), stream)); err != nil || !follow || !controlplane.Sleep(stream.Context(), pollPeriod) {
			return err
		}

		content, err = io.ReadAll(file)
	}
}

// send sends what a reader has, in messages of moderate size.
func send(from io.Reader, stream grpc.ServerStreamingServer[common.Data]) error {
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

// open opens a file or folder below /var: the rest of a node's files are not simulated.
func (b *boot) open(name string) (*os.File, error) {
	root, err := os.OpenRoot(b.disk.ephemeral())
	if err == nil {
		defer root.Close()

		rest, ok := strings.CutPrefix(path.Clean("/"+name)+"/", "/var/")
		if !ok {
			return nil, status.Errorf(codes.NotFound, "lstat %s: no such file or directory", name)
		}

		var file *os.File
		if file, err = root.Open(path.Clean(rest)); err == nil {
			return file, nil
		}
	}

	if errors.Is(err, fs.ErrNotExist) {
		return nil, status.Errorf(codes.NotFound, "lstat %s: no such file or directory", name)
	}

	return nil, err
}

func (s *server) Read(in *machine.ReadRequest, stream machine.MachineService_ReadServer) error {
	if in.GetPath() == "/proc/sys/kernel/random/boot_id" {
		return stream.Send(&common.Data{Bytes: []byte(s.id + "\n")})
	}

	if in.GetPath() == "/proc/modules" {
		return send(bytes.NewReader(s.procModules()), stream)
	}

	if key, ok := strings.CutPrefix(in.GetPath(), "/proc/sys/"); ok {
		return stream.Send(&common.Data{Bytes: []byte(s.config().SysctlConfig()[strings.ReplaceAll(key, "/", ".")] + "\n")})
	}

	file, err := s.open(in.GetPath())
	if err != nil {
		return err
	}
	defer file.Close()

	return send(file, stream)
}

// List sends a folder, and then what is in it.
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

	if err := stream.Send(&machine.FileInfo{Name: in.GetRoot(), RelativeName: ".", IsDir: true}); err != nil {
		return err
	}

	for _, entry := range entries {
		if err := stream.Send(&machine.FileInfo{
			Name: path.Join(in.GetRoot(), entry.Name()), RelativeName: entry.Name(), Size: entry.Size(), Mode: uint32(entry.Mode()),
			Modified: entry.ModTime().Unix(), IsDir: entry.IsDir(),
		}); err != nil {
			return err
		}
	}

	return nil
}

// Copy sends one file as an archive.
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
func (s *server) Kubeconfig(_ *emptypb.Empty, stream machine.MachineService_KubeconfigServer) error {
	if !s.isControlPlane() {
		return errNoEtcd
	}

	kubeconfig, err := controlplane.AdminKubeconfig(s.config(), s.config().K8sClusterConfig().ClusterEndpoint().String())
	if err != nil {
		return err
	}

	return sendArchive("kubeconfig", kubeconfig, stream)
}

func sendArchive(name string, content []byte, stream grpc.ServerStreamingServer[common.Data]) error {
	var archive bytes.Buffer

	compressed := gzip.NewWriter(&archive)
	files := tar.NewWriter(compressed)
	err := files.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Size: int64(len(content)), Mode: 0o600})
	_, writeErr := files.Write(content)

	if err := errors.Join(err, writeErr, files.Close(), compressed.Close()); err != nil {
		return err
	}

	return send(&archive, stream)
}

// HealthCheck waits until each node of the cluster is healthy, with a line for what it waits for.
func (s *server) HealthCheck(in *cluster.HealthCheckRequest, stream cluster.ClusterService_HealthCheckServer) error {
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

func (b *boot) clusterProblem() string {
	for _, m := range b.lab.Machines() {
		m.mutex.Lock()
		known := m.member
		m.mutex.Unlock()

		if known == nil || known.clusterID != clusterID(b.config()) {
			continue
		}

		other := m.booted()
		if other == nil || other.config() == nil || !other.isReachable() {
			return fmt.Sprintf("%s does not answer", m.Address)
		}

		if !other.isStage(runtime.MachineStageRunning) {
			return fmt.Sprintf("%s is not running", m.Address)
		}

		if unmet := other.unmet(); len(unmet) > 0 {
			return fmt.Sprintf("%s: %s", m.Address, unmet[0].Reason)
		}

		if other.kubernetesNode().Spec.Unschedulable {
			return fmt.Sprintf("%s is not schedulable", m.Address)
		}
	}

	return ""
}
