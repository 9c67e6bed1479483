package machine

import (
	"context"
	"slices"
	"strings"

	"github.com/cosi-project/runtime/pkg/resource/meta"
	"github.com/cosi-project/runtime/pkg/safe"
	"github.com/cosi-project/runtime/pkg/state"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// firstVersions has the first Talos version of each resource type that older versions lack.
var firstVersions = map[string]string{
	runtime.KernelCmdlineType:           "v1.11",
	runtime.UnattendedInstallStatusType: "v1.14",
}

// servedTypes returns the resource types that this version of Talos has.
func (t *runningTalos) servedTypes() []meta.ResourceWithRD {
	return slices.DeleteFunc(slices.Clone(resourceTypes), func(r meta.ResourceWithRD) bool {
		version, isRecent := firstVersions[r.ResourceDefinition().Type]

		return isRecent && !t.talosAtLeast(version)
	})
}

// checkAccess refuses writes, and reads of an unknown resource type, with the errors of
// internal/app/resources/access.go in Talos.
func (t *runningTalos) checkAccess(ctx context.Context, access state.Access) error {
	if !access.Verb.Readonly() {
		return status.Error(codes.PermissionDenied, "write access is not allowed")
	}

	_, err := safe.StateGetByID[*meta.ResourceDefinition](
		ctx, t.state, strings.ToLower(access.ResourceType),
	)
	if state.IsNotFoundError(err) {
		return status.Errorf(
			codes.PermissionDenied, "resource type %q is not supported", access.ResourceType,
		)
	}

	return err
}
