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
	runtime.BootIDType:                  "v1.14",
	runtime.KernelCmdlineType:           "v1.11",
	runtime.UnattendedInstallStatusType: "v1.14",
}

// servedTypes returns the resource types that this version of Talos has.
func (t *runningTalos) servedTypes() (served []meta.ResourceDefinitionSpec) {
	for _, r := range resourceTypes {
		definition := r.ResourceDefinition()
		if t.talosAtLeast("v1.15") && slices.Contains(redactableTypes, definition.Type) {
			definition.Sensitivity = meta.Sensitive
		}

		if version, isRecent := firstVersions[definition.Type]; !isRecent || t.talosAtLeast(version) {
			served = append(served, definition)
		}
	}

	if t.talosAtLeast("v1.15") {
		for _, kind := range etcdKinds {
			served = append(served, kind.definition())
		}
	}

	return served
}

// checkAccess refuses writes, reads of an unknown resource type, and reads of a sensitive one that
// the client may not see, with the errors of internal/app/resources/access.go in Talos.
func (t *runningTalos) checkAccess(ctx context.Context, access state.Access) error {
	if !access.Verb.Readonly() {
		return status.Error(codes.PermissionDenied, "write access is not allowed")
	}

	mode, err := t.redactionMode(ctx)
	if err != nil {
		return err
	}

	definition, err := safe.StateGetByID[*meta.ResourceDefinition](
		ctx, t.state, strings.ToLower(access.ResourceType),
	)
	if state.IsNotFoundError(err) {
		return status.Errorf(
			codes.PermissionDenied, "resource type %q is not supported", access.ResourceType,
		)
	}

	if err != nil {
		return err
	}

	switch spec := definition.TypedSpec(); {
	case spec.Sensitivity != meta.Sensitive, mode != "" && slices.Contains(redactableTypes, spec.Type):
		return nil
	case mode == redactEnforce:
		return status.Errorf(
			codes.PermissionDenied, "resource type %q is sensitive and cannot be redacted", spec.Type,
		)
	case !isAdmin(ctx):
		return errNotAuthorized
	default:
		return nil
	}
}
