package machine

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/api/common"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"phoebe.dev/lab/machines/controlplane"
)

const etcdTimeout = 10 * time.Second

var errNotControlPlane = status.Error(codes.Unimplemented, "only available on control plane nodes")

// recoverySnapshotPath is where an uploaded snapshot is stored until the bootstrap.
func (t *runningTalos) recoverySnapshotPath() string {
	return filepath.Join(t.disk.ephemeral(), "lib", "etcd.snapshot")
}

// EtcdRecover stores an uploaded snapshot for a later Bootstrap call.
func (s *server) EtcdRecover(stream machine.MachineService_EtcdRecoverServer) error {
	file, err := os.Create(s.recoverySnapshotPath())
	if err != nil {
		return err
	}
	defer file.Close()

	for {
		data, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return stream.SendAndClose(&machine.EtcdRecoverResponse{
				Messages: []*machine.EtcdRecover{{}},
			})
		}

		if err == nil {
			_, err = file.Write(data.GetBytes())
		}

		if err != nil {
			return err
		}
	}
}

// Bootstrap starts a new etcd cluster. Like Talos, it does not check whether other nodes have one.
func (s *server) Bootstrap(
	ctx context.Context, in *machine.BootstrapRequest,
) (*machine.BootstrapResponse, error) {
	controlPlane, _ := s.controlPlaneAndKubelet()
	if controlPlane == nil {
		return nil, errNotControlPlane
	}

	snapshot := ""
	if in.GetRecoverEtcd() {
		snapshot = s.recoverySnapshotPath()
	}

	err := controlPlane.Bootstrap(ctx, snapshot, in.GetRecoverSkipHashCheck())

	switch {
	case errors.Is(err, controlplane.ErrAlreadyExists):
		return nil, status.Error(codes.AlreadyExists, err.Error())
	case errors.Is(err, controlplane.ErrNotReady), errors.Is(err, controlplane.ErrLeft):
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	case err != nil:
		return nil, err
	}

	s.logLab("bootstrapped")

	return &machine.BootstrapResponse{Messages: []*machine.Bootstrap{{}}}, nil
}

// withEtcdClient runs call against the node's own etcd member. As in Talos, only the calls about
// membership require a leader.
func withEtcdClient[T any](
	ctx context.Context, s *server, call func(context.Context, *clientv3.Client) (*T, error),
) (*T, error) {
	if s.bootHalted.Load() && s.isControlPlane() {
		return nil, status.Error(
			codes.Unavailable, "dial tcp 127.0.0.1:2379: connect: connection refused",
		)
	}

	controlPlane, _ := s.controlPlaneAndKubelet()
	if controlPlane == nil {
		return nil, errNotControlPlane
	}

	client, err := controlPlane.Etcd()
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(ctx, etcdTimeout)
	defer cancel()

	return call(ctx, client)
}

// EtcdMemberList lists the members, including learners.
func (s *server) EtcdMemberList(
	ctx context.Context, _ *machine.EtcdMemberListRequest,
) (*machine.EtcdMemberListResponse, error) {
	return withEtcdClient(
		ctx, s,
		func(
			ctx context.Context, client *clientv3.Client,
		) (*machine.EtcdMemberListResponse, error) {
			list, err := client.MemberList(clientv3.WithRequireLeader(ctx))
			if err != nil {
				return nil, err
			}

			members := &machine.EtcdMembers{}
			for _, m := range list.Members {
				members.Members = append(members.Members, &machine.EtcdMember{
					Id:         m.ID,
					Hostname:   m.Name,
					PeerUrls:   m.PeerURLs,
					ClientUrls: m.ClientURLs,
					IsLearner:  m.IsLearner,
				})
			}

			return &machine.EtcdMemberListResponse{Messages: []*machine.EtcdMembers{members}}, nil
		},
	)
}

// EtcdRemoveMemberByID removes a member from the cluster.
func (s *server) EtcdRemoveMemberByID(
	ctx context.Context, in *machine.EtcdRemoveMemberByIDRequest,
) (*machine.EtcdRemoveMemberByIDResponse, error) {
	return withEtcdClient(
		ctx, s,
		func(
			ctx context.Context, client *clientv3.Client,
		) (*machine.EtcdRemoveMemberByIDResponse, error) {
			_, err := client.MemberRemove(clientv3.WithRequireLeader(ctx), in.GetMemberId())

			return &machine.EtcdRemoveMemberByIDResponse{
				Messages: []*machine.EtcdRemoveMemberByID{{}},
			}, err
		},
	)
}

// EtcdStatus returns the status of the node's own member.
func (s *server) EtcdStatus(
	ctx context.Context, _ *emptypb.Empty,
) (*machine.EtcdStatusResponse, error) {
	return withEtcdClient(
		ctx, s,
		func(ctx context.Context, client *clientv3.Client) (*machine.EtcdStatusResponse, error) {
			member, err := client.Status(ctx, client.Endpoints()[0])
			if err != nil {
				return nil, err
			}

			return &machine.EtcdStatusResponse{
				Messages: []*machine.EtcdStatus{{MemberStatus: &machine.EtcdMemberStatus{
					MemberId:         member.Header.GetMemberId(),
					ProtocolVersion:  member.Version,
					StorageVersion:   member.StorageVersion,
					DbSize:           member.DbSize,
					DbSizeInUse:      member.DbSizeInUse,
					Leader:           member.Leader,
					RaftIndex:        member.RaftIndex,
					RaftTerm:         member.RaftTerm,
					RaftAppliedIndex: member.RaftAppliedIndex,
					Errors:           member.Errors,
					IsLearner:        member.IsLearner,
				}}},
			}, nil
		},
	)
}

// EtcdAlarmList lists the cluster's active alarms.
func (s *server) EtcdAlarmList(
	ctx context.Context, _ *emptypb.Empty,
) (*machine.EtcdAlarmListResponse, error) {
	return withEtcdClient(
		ctx, s,
		func(ctx context.Context, client *clientv3.Client) (*machine.EtcdAlarmListResponse, error) {
			list, err := client.AlarmList(ctx)
			if err != nil {
				return nil, err
			}

			return &machine.EtcdAlarmListResponse{
				Messages: []*machine.EtcdAlarm{{MemberAlarms: convertAlarms(list.Alarms)}},
			}, nil
		},
	)
}

// EtcdAlarmDisarm clears all alarms and returns them.
func (s *server) EtcdAlarmDisarm(
	ctx context.Context, _ *emptypb.Empty,
) (*machine.EtcdAlarmDisarmResponse, error) {
	return withEtcdClient(
		ctx, s,
		func(
			ctx context.Context, client *clientv3.Client,
		) (*machine.EtcdAlarmDisarmResponse, error) {
			list, err := client.AlarmDisarm(ctx, &clientv3.AlarmMember{})
			if err != nil {
				return nil, err
			}

			return &machine.EtcdAlarmDisarmResponse{
				Messages: []*machine.EtcdAlarmDisarm{{MemberAlarms: convertAlarms(list.Alarms)}},
			}, nil
		},
	)
}

func convertAlarms(list []*etcdserverpb.AlarmMember) []*machine.EtcdMemberAlarm {
	var all []*machine.EtcdMemberAlarm
	for _, alarm := range list { // etcd and Talos use the same enum values
		all = append(all, &machine.EtcdMemberAlarm{
			MemberId: alarm.GetMemberID(),
			Alarm:    machine.EtcdMemberAlarm_AlarmType(alarm.GetAlarm()),
		})
	}

	return all
}

// EtcdDefragment defragments the database of the node's own member.
func (s *server) EtcdDefragment(
	ctx context.Context, _ *emptypb.Empty,
) (*machine.EtcdDefragmentResponse, error) {
	return withEtcdClient(
		ctx, s,
		func(
			ctx context.Context, client *clientv3.Client,
		) (*machine.EtcdDefragmentResponse, error) {
			_, err := client.Defragment(ctx, client.Endpoints()[0])

			return &machine.EtcdDefragmentResponse{Messages: []*machine.EtcdDefragment{{}}}, err
		},
	)
}

// EtcdSnapshot streams a snapshot of the database.
func (s *server) EtcdSnapshot(
	_ *machine.EtcdSnapshotRequest, stream machine.MachineService_EtcdSnapshotServer,
) error {
	_, err := withEtcdClient(
		stream.Context(), s,
		func(ctx context.Context, client *clientv3.Client) (*common.Data, error) {
			snapshot, err := client.Snapshot(ctx)
			if err != nil {
				return nil, err
			}
			defer snapshot.Close()

			return nil, sendChunks(snapshot, stream)
		},
	)

	return err
}
