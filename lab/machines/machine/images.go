package machine

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/api/common"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"phoebe.dev/lab/machines/controlplane"
)

// slowPullDuration is how long a download takes with faultSlowPull.
const slowPullDuration = 20 * time.Second

// pull stores an image in a containerd namespace on EPHEMERAL. Like Talos, it does not contact the
// registry for an image that is already there.
func (t *runningTalos) pull(
	ctx context.Context, namespace common.ContainerdNamespace, image string,
) error {
	name := fmt.Sprintf("%s-%x", namespace, sha256.Sum256([]byte(image)))
	marker := filepath.Join(t.disk.ephemeral(), "lib", "containerd", name)

	if _, err := os.Stat(marker); err == nil {
		return nil
	}

	if err := t.download(ctx, image); err != nil {
		return err
	}

	// Without EPHEMERAL, as during an installation, the image is only kept in memory.
	if _, err := os.Stat(t.disk.ephemeral()); err != nil || t.config() == nil {
		return nil
	}

	return t.writeToDisk(func() error { return writeAtomically(marker, nil) })
}

// download returns a NotFound error if the registry does not serve an image to the node.
func (t *runningTalos) download(ctx context.Context, image string) error {
	delay := t.duration(0, realisticPullDuration)
	if t.hasFault(faultSlowPull) {
		delay += slowPullDuration
	}

	if delay > 0 && !controlplane.Sleep(ctx, delay) {
		return ctx.Err()
	}

	err := t.reachRegistry(image)
	tagged, _, _ := strings.Cut(image, "@")
	name, _, _ := strings.Cut(path.Base(tagged), ":")
	executables := []string{"kube-apiserver", "kube-controller-manager", "kube-scheduler"}

	switch {
	case err != nil:
	case name == "kubelet" && t.hasFault(faultNoKubeletImage):
		err = errors.New("not found")
	case slices.Contains(executables, name): // these run as real processes, so fetch them
		_, err = t.lab.options.EnsureKubernetes(
			ctx, "v"+strings.TrimPrefix(controlplane.ImageTag(tagged), "v"),
		)
	default:
		err = t.lab.options.Factory.CheckPull(tagged)
	}

	if err != nil {
		return status.Errorf(codes.NotFound, "error pulling image %s: %v", image, err)
	}

	return nil
}

// pullInstaller pulls an installer image, and returns the build that it would install.
func (t *runningTalos) pullInstaller(ctx context.Context, image string) (talosBuild, error) {
	if err := t.pull(ctx, common.ContainerdNamespace_NS_SYSTEM, image); err != nil {
		return talosBuild{}, err
	}

	return parseInstallerImage(image)
}
