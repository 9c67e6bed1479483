package machine

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"

	"phoebe.dev/lab/machines/controlplane"
)

// emptySchematicInstaller is the installer image of the empty schematic. Append a version to it.
const emptySchematicInstaller = "factory.talos.dev/metal-installer/" +
	"376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba:"

// talosBuild identifies a Talos build by installer image, version and schematic ID.
type talosBuild struct {
	Image, Version, Schematic string
	// GrubCmdline is the command line that the installer built. If empty, the image's own is used.
	GrubCmdline string
}

func (b talosBuild) isSecureBoot() bool { return strings.Contains(b.Image, "-secureboot/") }

// installation describes the Talos on a machine's disk. The zero value is an empty disk.
type installation struct {
	// Device is the system disk's path, such as /dev/sda.
	Device string
	// Active boots next, and is nil after an interrupted install. Previous is the fallback.
	Active, Previous *talosBuild
}

// disk is a machine's persistent storage, kept in a folder.
type disk struct{ dir string }

// ephemeral returns the folder of the EPHEMERAL partition, which is the node's /var.
func (d disk) ephemeral() string { return filepath.Join(d.dir, "ephemeral") }

// createStandardDirectories gives EPHEMERAL the directories that Talos creates at each boot.
func (d disk) createStandardDirectories() (err error) {
	for _, name := range []string{
		"lib/cni", "lib/containerd", "lib/etcd", "lib/kubelet/seccomp/profiles", "log/audit/kube",
		"log/containers", "log/pods", "mnt", "system/overlays",
	} {
		err = errors.Join(err, os.MkdirAll(filepath.Join(d.ephemeral(), name), 0o700))
	}

	return err
}

// state returns the folder of the STATE partition, which holds the machine config.
func (d disk) state() string            { return filepath.Join(d.dir, "state") }
func (d disk) installationFile() string { return filepath.Join(d.dir, "machine.json") }

// wipe erases the system disk.
func (d disk) wipe() error {
	return errors.Join(
		d.eraseSystemDisk(), os.RemoveAll(d.meta()),
		os.RemoveAll(d.state()), os.RemoveAll(d.ephemeral()), os.RemoveAll(d.installationFile()),
	)
}

// partitions maps partition labels to folders. A partition exists if its folder does.
func (d disk) partitions() map[string]string {
	return map[string]string{
		constants.StatePartitionLabel: d.state(), constants.EphemeralPartitionLabel: d.ephemeral(),
	}
}

func (d disk) installation() (found installation, err error) {
	data, err := os.ReadFile(d.installationFile())
	if errors.Is(err, fs.ErrNotExist) {
		return found, nil
	}

	if err == nil {
		err = json.Unmarshal(data, &found)
	}

	return found, err
}

func (d disk) setInstallation(i installation) error {
	data, err := json.Marshal(i)
	if err != nil {
		return err
	}

	return writeAtomically(d.installationFile(), data)
}

// config returns the saved machine config, or nil if there is none. The running Talos may be too
// old for it.
func (d disk) config() (config.Provider, error) {
	data, err := os.ReadFile(filepath.Join(d.state(), "config.yaml"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	if err != nil {
		return nil, err
	}

	return parseLeniently(data)
}

func (d disk) setConfig(cfg config.Provider) error {
	data, err := cfg.Bytes()
	if err != nil {
		return err
	}

	return writeAtomically(filepath.Join(d.state(), "config.yaml"), data)
}

// writeAtomically replaces a file by renaming, so that a killed lab never leaves a partial one.
func writeAtomically(path string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}

	if err := os.WriteFile(path+".new", data, 0o600); err != nil {
		return err
	}

	return os.Rename(path+".new", path)
}

var (
	talosVersion = regexp.MustCompile(`^v\d+\.\d+\.\d+`)
	schematicID  = regexp.MustCompile(`/([0-9a-f]{64})(:|$)`)
)

// parseInstallerImage extracts the Talos version and schematic ID from an image reference.
func parseInstallerImage(image string) (talosBuild, error) {
	tagged, _, _ := strings.Cut(image, "@")
	found := talosBuild{Image: tagged, Version: controlplane.ImageTag(tagged)}

	if !talosVersion.MatchString(found.Version) {
		return found, fmt.Errorf(
			"installer image %q: the tag is not a Talos version such as v1.14.1", image,
		)
	}

	if match := schematicID.FindStringSubmatch(tagged); match != nil {
		found.Schematic = match[1]
	}

	return found, nil
}
