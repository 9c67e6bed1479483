package machine

// Since Talos 1.15, a client can ask for some sensitive resources without their secret values. See
// pkg/machinery/redactable and pkg/machinery/resources/k8s/redact.go in Talos.

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"

	cosi "github.com/cosi-project/runtime/api/v1alpha1"
	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/cosi-project/runtime/pkg/resource/protobuf"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

const (
	redactHeader = "x-talos-dev-redact"
	// With redactAccept, roles other than os:admin get redacted resources. With redactEnforce, all do.
	redactAccept, redactEnforce = "accept", "enforce"

	redactedValue = "REDACTED"
)

// redactableTypes are the served types that have a redacted form. Talos 1.15 counts all of them as
// sensitive, whereas 1.14 lets any role read some.
var redactableTypes = []string{
	k8s.APIServerConfigType, k8s.ControllerManagerConfigType, k8s.SchedulerConfigType,
	k8s.KubeletSpecType, k8s.ManifestType, k8s.StaticPodType, runtime.MetaKeyType,
}

// redactionMode returns what the client has asked for, or "". Older versions ignore the header.
func (t *runningTalos) redactionMode(ctx context.Context) (string, error) {
	values := metadata.ValueFromIncomingContext(ctx, redactHeader)

	switch {
	case len(values) == 0 || !t.talosAtLeast("v1.15"):
		return "", nil
	case len(values) > 1:
		return "", status.Errorf(
			codes.InvalidArgument, "multiple %q headers in the request", redactHeader,
		)
	case !slices.Contains([]string{"", redactAccept, redactEnforce}, values[0]):
		return "", status.Errorf(
			codes.InvalidArgument, "unsupported %q value %q", redactHeader, values[0],
		)
	}

	return values[0], nil
}

// redactionOptions make a gRPC server redact the resources in its responses.
func (t *runningTalos) redactionOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.UnaryInterceptor(func(
			ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
		) (any, error) {
			response, err := handle(ctx, request)
			if err != nil {
				return nil, err
			}

			return response, t.redactResponse(ctx, response)
		}),
		grpc.StreamInterceptor(func(
			server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler,
		) error {
			return handle(server, redactingStream{stream, t})
		}),
	}
}

type redactingStream struct {
	grpc.ServerStream

	talos *runningTalos
}

func (s redactingStream) SendMsg(message any) error {
	if err := s.talos.redactResponse(s.Context(), message); err != nil {
		return err
	}

	return s.ServerStream.SendMsg(message)
}

func (t *runningTalos) redactResponse(ctx context.Context, response any) (err error) {
	mode, _ := t.redactionMode(ctx) // checkAccess refuses an invalid one
	if mode == "" || mode == redactAccept && isAdmin(ctx) {
		return nil
	}

	switch response := response.(type) {
	case interface{ GetResource() *cosi.Resource }:
		return redactEncoded(response.GetResource())
	case *cosi.WatchResponse:
		for _, event := range response.GetEvent() {
			err = errors.Join(err, redactEncoded(event.GetResource()), redactEncoded(event.GetOld()))
		}
	}

	return err
}

// redactEncoded edits a resource in place, and annotates it if it has lost a value.
func redactEncoded(encoded *cosi.Resource) error {
	if !slices.Contains(redactableTypes, encoded.GetMetadata().GetType()) ||
		len(encoded.GetSpec().GetProtoSpec()) == 0 {
		return nil
	}

	generic, err := protobuf.Unmarshal(encoded)
	if err != nil {
		return err
	}

	// A DeepCopy would share its nested maps.
	original, err := protobuf.UnmarshalResource(generic)
	redacted, secondErr := protobuf.UnmarshalResource(generic)

	if err := errors.Join(err, secondErr); err != nil {
		return err
	}

	if redact(redacted); reflect.DeepEqual(original.Spec(), redacted.Spec()) {
		return nil
	}

	redacted.Metadata().Annotations().Set("talos.dev/redacted", "true")

	if generic, err = protobuf.FromResource(redacted); err != nil {
		return err
	}

	result, err := generic.Marshal()
	encoded.Metadata, encoded.Spec = result.GetMetadata(), result.GetSpec()

	return err
}

// redact covers the fields that the lab fills in. Its keys of META hold no secrets.
func redact(r resource.Resource) {
	switch r := r.(type) {
	case *k8s.APIServerConfig:
		redactExtraArgs(r.TypedSpec().ExtraArgs)
	case *k8s.ControllerManagerConfig:
		redactExtraArgs(r.TypedSpec().ExtraArgs)
	case *k8s.SchedulerConfig:
		redactExtraArgs(r.TypedSpec().ExtraArgs)
	case *k8s.KubeletSpec:
		for i, flag := range r.TypedSpec().Args {
			r.TypedSpec().Args[i] = redactFlag(flag)
		}

		headers, _ := r.TypedSpec().Config["staticPodURLHeader"].(map[string]any)
		for name := range headers {
			headers[name] = []any{redactedValue}
		}
	case *k8s.Manifest:
		for _, item := range r.TypedSpec().Items {
			keepKeys(item.Object, "apiVersion", "kind", "metadata")
			keepKeys(item.Object["metadata"], "name", "namespace")
		}
	case *k8s.StaticPod:
		for _, container := range r.TypedSpec().Pod["spec"].(map[string]any)["containers"].([]any) {
			command := container.(map[string]any)["command"].([]any)
			for i, flag := range command {
				command[i] = redactFlag(flag.(string))
			}
		}
	}
}

func redactExtraArgs(args map[string]k8s.ArgValues) {
	for name, arg := range args {
		args[name] = k8s.ArgValues{Values: slices.Repeat([]string{redactedValue}, len(arg.Values))}
	}
}

func redactFlag(flag string) string {
	if name, value, _ := strings.Cut(flag, "="); value != "" {
		return name + "=" + redactedValue
	}

	return flag
}

func keepKeys(object any, keys ...string) {
	fields, _ := object.(map[string]any)
	maps.DeleteFunc(fields, func(key string, _ any) bool { return !slices.Contains(keys, key) })
}
