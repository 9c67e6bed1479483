package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/meta"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// userMetaKeys are the keys of META that the lab simulates.
var userMetaKeys = []uint8{meta.UserReserved1, meta.UserReserved2, meta.UserReserved3}

// meta returns the folder of the META partition, which has a file for each key.
func (d disk) meta() string { return filepath.Join(d.dir, "meta") }

// MetaWrite sets a key of the META partition.
func (s *server) MetaWrite(
	_ context.Context, in *machine.MetaWriteRequest,
) (*machine.MetaWriteResponse, error) {
	if in.GetKey() > math.MaxUint8 {
		return nil, status.Error(codes.InvalidArgument, "key must be a uint8")
	}

	id := runtime.MetaKeyTagToID(uint8(in.GetKey()))
	if err := writeAtomically(filepath.Join(s.disk.meta(), id), in.GetValue()); err != nil {
		return nil, err
	}

	return &machine.MetaWriteResponse{Messages: []*machine.MetaWrite{{}}}, s.publishMeta()
}

// publishMeta publishes the keys that are reserved for users.
func (t *runningTalos) publishMeta() error {
	var all []resource.Resource

	for _, tag := range userMetaKeys {
		id := runtime.MetaKeyTagToID(tag)

		value, err := os.ReadFile(filepath.Join(t.disk.meta(), id))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}

		if err != nil {
			return fmt.Errorf("reading META: %w", err)
		}

		key := runtime.NewMetaKey(runtime.NamespaceName, id)
		key.TypedSpec().Value = string(value)
		all = append(all, key)
	}

	_, err := t.publish(all...)

	return err
}
