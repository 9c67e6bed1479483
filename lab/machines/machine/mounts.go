package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/cosi-project/runtime/pkg/safe"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
)

// mount is the partition of a user volume that is ready.
type mount struct {
	*block.VolumeStatusSpec

	target string
}

func (t *runningTalos) mounts() (all []mount) {
	statuses, _ := safe.StateListAll[*block.VolumeStatus](context.Background(), t.state)
	for status := range statuses.All() {
		spec := status.TypedSpec()

		name, isUsers := strings.CutPrefix(status.Metadata().ID(), constants.UserVolumePrefix)
		if isUsers && spec.Phase == block.VolumePhaseReady && spec.PartitionUUID != "" {
			all = append(all, mount{spec, path.Join(constants.UserVolumeMountPoint, name)})
		}
	}

	return all
}

// procMounts returns the lines of /proc/mounts for the user volumes.
func (t *runningTalos) procMounts() (text []byte) {
	for _, m := range t.mounts() {
		text = fmt.Appendf(text, "%s %s %s rw 0 0\n", m.Location, m.target, m.Filesystem)
	}

	return text
}

// resolve returns the folder that stands for a path's filesystem, and the path within that folder.
// As in Talos, the path of a volume that is not mounted leads to EPHEMERAL. It fails outside /var.
func (t *runningTalos) resolve(name string) (*os.Root, string, error) {
	name = path.Clean("/"+name) + "/"

	for _, m := range t.mounts() {
		if rest, ok := strings.CutPrefix(name, m.target+"/"); ok {
			folder := filepath.Join(t.disk.dir, "volumes", m.PartitionUUID)
			if err := os.MkdirAll(folder, 0o700); err != nil {
				return nil, "", err
			}

			root, err := os.OpenRoot(folder)

			return root, path.Clean(rest), err
		}
	}

	rest, ok := strings.CutPrefix(name, "/var/")
	if !ok {
		return nil, "", os.ErrNotExist
	}

	root, err := os.OpenRoot(t.disk.ephemeral())

	return root, path.Clean(rest), err
}

// writeFile writes a file below /var/mnt for a pod.
func (t *runningTalos) writeFile(name, content string) error {
	if !strings.HasPrefix(path.Clean(name), constants.UserVolumeMountPoint+"/") {
		return errors.New("a pod can only write below " + constants.UserVolumeMountPoint)
	}

	return t.writeToDisk(func() error {
		root, rest, err := t.resolve(name)
		if err != nil {
			return err
		}
		defer root.Close()

		return errors.Join(
			root.MkdirAll(path.Dir(rest), 0o700), root.WriteFile(rest, []byte(content), 0o600),
		)
	})
}
