package machine

import (
	"context"
	"path"
	"slices"

	"github.com/siderolabs/talos/pkg/machinery/role"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
)

var (
	etcdStatusCalls = []string{"EtcdAlarmList", "EtcdMemberList", "EtcdStatus"}
	readerCalls     = slices.Concat(etcdStatusCalls, []string{
		"Containers", "Disks", "DiskUsage", "Dmesg", "Events", "Get", "HealthCheck", "List", "Logs",
		"ServiceList", "Version", "Watch",
	})
)

// callsByRole lists the simulated methods that Talos allows for roles other than os:admin. See
// internal/app/machined/pkg/system/services/machined.go in Talos. Unlike Talos, the lab lets a
// reader get resources that hold secrets.
var callsByRole = map[role.Role][]string{
	role.Reader:     readerCalls,
	role.EtcdBackup: slices.Concat(etcdStatusCalls, []string{"EtcdSnapshot"}),
	role.Operator: slices.Concat(readerCalls, []string{
		"EtcdAlarmDisarm", "EtcdDefragment", "EtcdSnapshot", "ImagePull", "Pull", "Reboot",
	}),
}

// isAuthorized reports whether a role in the client's certificate allows a method.
func isAuthorized(ctx context.Context, method string) bool {
	client, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}

	info, ok := client.AuthInfo.(credentials.TLSInfo)
	if !ok || len(info.State.PeerCertificates) == 0 {
		return false
	}

	roles := info.State.PeerCertificates[0].Subject.Organization

	return slices.ContainsFunc(roles, func(name string) bool {
		return role.Role(name) == role.Admin ||
			slices.Contains(callsByRole[role.Role(name)], path.Base(method))
	})
}
