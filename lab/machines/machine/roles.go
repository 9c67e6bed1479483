package machine

import (
	"context"
	"path"
	"slices"

	"github.com/siderolabs/talos/pkg/machinery/role"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

var (
	etcdStatusCalls = []string{"EtcdAlarmList", "EtcdMemberList", "EtcdStatus"}
	readerCalls     = slices.Concat(etcdStatusCalls, []string{
		"Containers", "Disks", "DiskUsage", "Dmesg", "Events", "Get", "HealthCheck", "List", "Logs",
		"ServiceList", "Version", "Watch",
	})
)

// callsByRole lists the simulated methods that Talos allows for roles other than os:admin. See
// internal/app/machined/pkg/system/services/machined.go in Talos.
var callsByRole = map[role.Role][]string{
	role.Reader:     readerCalls,
	role.EtcdBackup: slices.Concat(etcdStatusCalls, []string{"EtcdSnapshot"}),
	role.Operator: slices.Concat(readerCalls, []string{
		"EtcdAlarmDisarm", "EtcdDefragment", "EtcdSnapshot", "ImagePull", "Pull", "Reboot",
		"TimeCheck",
	}),
}

var errNotAuthorized = status.Error(codes.PermissionDenied, "not authorized")

// rolesHeader carries a client's roles from the node that it has called to the node that answers.
const rolesHeader = "talos-role"

// clientRoles returns the roles in the client's certificate. In maintenance mode it has none.
func clientRoles(ctx context.Context) []string {
	client, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}

	info, ok := client.AuthInfo.(credentials.TLSInfo)
	if !ok || len(info.State.PeerCertificates) == 0 {
		return nil
	}

	return info.State.PeerCertificates[0].Subject.Organization
}

// isAuthorized reports whether a role in the client's certificate allows a method.
func isAuthorized(ctx context.Context, method string) bool {
	return slices.ContainsFunc(clientRoles(ctx), func(name string) bool {
		return role.Role(name) == role.Admin ||
			slices.Contains(callsByRole[role.Role(name)], path.Base(method))
	})
}

// withClientMetadata passes on the client's roles, and the headers that the simulator reads.
func withClientMetadata(ctx context.Context) context.Context {
	return metadata.NewOutgoingContext(ctx, metadata.MD{
		rolesHeader:  clientRoles(ctx),
		redactHeader: metadata.ValueFromIncomingContext(ctx, redactHeader),
	})
}

// isAdmin reports whether a call that was passed on has come from a client with os:admin.
func isAdmin(ctx context.Context) bool {
	return slices.Contains(metadata.ValueFromIncomingContext(ctx, rolesHeader), string(role.Admin))
}
