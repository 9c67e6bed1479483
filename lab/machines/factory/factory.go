// Package factory simulates Image Factory: it stores schematics, lists system extensions, and
// decides which installer images exist.
package factory

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/siderolabs/talos/pkg/machinery/extensions"
	"github.com/siderolabs/talos/pkg/machinery/gendata"
	"github.com/siderolabs/talos/pkg/machinery/imager/imageropts"
	"go.yaml.in/yaml/v4"
	"golang.org/x/mod/semver"
)

const (
	oldestMinor = "v1.12"
	// patchReleases is the number of simulated releases of each minor version, counted from .0.
	patchReleases = 20
)

// IsNewerTalos reports whether a version belongs to a later minor release than the Talos library
// that the simulator is built with. The simulator cannot know what such a release adds.
func IsNewerTalos(version string) bool {
	return semver.Compare(semver.MajorMinor(version), semver.MajorMinor(gendata.VersionTag)) > 0
}

func isReleased(talosVersion string) bool {
	minor := semver.MajorMinor(talosVersion)
	release := strings.TrimSuffix(talosVersion, semver.Prerelease(talosVersion))
	patch, err := strconv.Atoi(strings.TrimPrefix(release, minor+"."))

	return err == nil && patch < patchReleases && semver.Compare(minor, oldestMinor) >= 0
}

// officialExtensions are the commonly used system extensions, without the "siderolabs/" prefix.
var officialExtensions = strings.Fields(`
	amazon-ena amd-ucode amdgpu amdxdna binfmt-misc bird2 bnx2-bnx2x btrfs chelsio-drivers
	chelsio-firmware cloudflared crun ctr drbd dvb-cx23885 dvb-m88ds3103 ecr-credential-provider
	fuse3 gasket-driver glibc gpio-pinctrl gvisor gvisor-debug hailort hello-world-service i915
	intel-ice-firmware intel-npu intel-ucode iscsi-tools kata-containers lldpd mdadm mei
	mellanox-mstflint metal-agent multipath-tools nebula netbird newt nfs-utils nfsd nfsrahead
	nonfree-kmod-nvidia-lts nonfree-kmod-nvidia-production nut-client nvidia-container-toolkit-lts
	nvidia-container-toolkit-production nvidia-fabricmanager-lts nvidia-fabricmanager-production
	nvidia-open-gpu-kernel-modules-lts nvidia-open-gpu-kernel-modules-production nvme-cli panfrost
	px-fuse qemu-guest-agent qlogic-firmware realtek-firmware revpi-firmware rockchip-rknn
	soci-snapshotter spin stargz-snapshotter tailscale tenstorrent thunderbolt trident-iscsi-tools
	uinput usb-audio-drivers usb-modem-drivers util-linux-tools v4l-uvc-drivers vc4
	vmtoolsd-guest-agent wasmedge xe xen-guest-agent youki zerotier zfs`)

// extensionAliases are former names, which Image Factory serves but does not list.
var extensionAliases = map[string]string{
	"amdgpu-firmware":                "amdgpu",
	"gasket":                         "gasket-driver",
	"i915-ucode":                     "i915",
	"nonfree-kmod-nvidia":            "nonfree-kmod-nvidia-lts",
	"nvidia-container-toolkit":       "nvidia-container-toolkit-lts",
	"nvidia-fabricmanager":           "nvidia-fabric-manager-lts",
	"nvidia-open-gpu-kernel-modules": "nvidia-open-gpu-kernel-modules-lts",
	"talos-vmtoolsd":                 "vmtoolsd-guest-agent",
	"usb-modem":                      "usb-modem-drivers",
	"v4l-uvc":                        "v4l-uvc-drivers",
	"xe-guest-utilities":             "xen-guest-agent",
}

// officialOverlays are the commonly used boards.
var officialOverlays = strings.Fields(`
	jetson_nano nanopi-r4s orangepi-5 rock5b rock64 rockpi4 rpi_5 rpi_generic turingrk1`)

// currentName returns an extension's name as officialExtensions would list it.
func currentName(extension string) string {
	name := strings.TrimPrefix(extension, "siderolabs/")

	return cmp.Or(extensionAliases[name], name)
}

// Schematic customizes a Talos image. Its fields and their order must match Image Factory's,
// because the schematic ID is a hash of their YAML.
type Schematic struct {
	Owner   string `yaml:"owner,omitempty"`
	Overlay struct {
		Image   string         `yaml:"image"`
		Name    string         `yaml:"name"`
		Options map[string]any `yaml:"options,omitempty"`
	} `yaml:"overlay,omitempty"`
	Customization struct {
		EmbeddedMachineConfiguration string   `yaml:"embeddedMachineConfiguration,omitempty"`
		ExtraKernelArgs              []string `yaml:"extraKernelArgs,omitempty"`
		Meta                         []struct {
			Key   uint8  `yaml:"key"`
			Value string `yaml:"value"`
		} `yaml:"meta,omitempty"`
		SystemExtensions struct {
			Official []string `yaml:"officialExtensions,omitempty"`
		} `yaml:"systemExtensions,omitempty"`
		Bootloader imageropts.BootloaderKind `yaml:"bootloader,omitempty"`
		SecureBoot struct {
			EnrollKeys                   string `yaml:"enrollKeys,omitempty"`
			IncludeWellKnownCertificates bool   `yaml:"includeWellKnownCertificates,omitempty"`
		} `yaml:"secureboot,omitempty"`
		DiskImage struct {
			SectorSize uint `yaml:"sectorSize,omitempty"`
		} `yaml:"diskImage,omitempty"`
	} `yaml:"customization"`
}

// Parse decodes a schematic. Like Image Factory, it rejects unknown fields and empty input.
func Parse(text []byte) (*Schematic, error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)

	schematic := &Schematic{}
	if err := decoder.Decode(schematic); err != nil {
		return nil, err
	}

	if schematic.Owner != "" {
		return nil, errors.New("owner field is only supported in Enterprise edition")
	}

	return schematic, nil
}

// Factory stores submitted schematics.
type Factory struct {
	Dir  string // one file for each schematic
	Host string // the registry host:port in its image references
}

// Submit stores a YAML schematic and returns its ID. Empty text means no customization.
func (f *Factory) Submit(text string) (id string, err error) {
	schematic, err := Parse([]byte(cmp.Or(text, "{}")))
	if err != nil {
		return "", err
	}

	official := schematic.Customization.SystemExtensions.Official
	for i, name := range official {
		if slices.Contains(official[:i], name) {
			return "", fmt.Errorf("duplicate official extension %q", name)
		}
	}

	canonical, err := yaml.Marshal(schematic)
	if err != nil {
		return "", err
	}

	sum := sha256.Sum256(canonical)
	id = hex.EncodeToString(sum[:])

	return id, os.WriteFile(filepath.Join(f.Dir, id), canonical, 0o600)
}

var isSchematicID = regexp.MustCompile(`^[0-9a-f]{64}$`).MatchString

// read returns the YAML of a stored schematic.
func (f *Factory) read(id string) ([]byte, error) {
	text, err := os.ReadFile(filepath.Join(f.Dir, filepath.Base(id)))
	if !isSchematicID(id) || errors.Is(err, os.ErrNotExist) {
		return nil, errors.New("schematic not found")
	}

	return text, err
}

// installerPattern matches <host>/[<platform>-]installer[-secureboot]/<schematic ID>:<version>.
var installerPattern = regexp.MustCompile(
	`^[^/]+/(?:[a-z0-9]+-)?installer(?:-secureboot)?/(?P<schematic>[^/:]+):(?P<version>[^/:@]+)$`,
)

// CheckPull returns an error if an installer image does not exist. Unrelated images always pass. As
// in the real Image Factory, an unknown extension fails the pull, not the submission. A newer Talos
// may have any extension.
func (f *Factory) CheckPull(ref string) error {
	version, isStockInstaller := strings.CutPrefix(ref, "ghcr.io/siderolabs/installer:")
	host, _, _ := strings.Cut(ref, "/")
	parts := installerPattern.FindStringSubmatch(ref)

	switch {
	case isStockInstaller: // has no schematic, so only its version is checked
	case host != f.Host:
		return nil
	case parts == nil:
		return fmt.Errorf("%s: name unknown: Image Factory serves only installer images", ref)
	default:
		schematicID := parts[installerPattern.SubexpIndex("schematic")]
		version = parts[installerPattern.SubexpIndex("version")]

		text, err := f.read(schematicID)
		if err != nil {
			return fmt.Errorf("%s: %w: submit it to http://%s/schematics first", ref, err, f.Host)
		}

		schematic, err := Parse(text)
		if err != nil {
			return err
		}

		if name := schematic.Overlay.Name; name != "" && !slices.Contains(officialOverlays, name) {
			return fmt.Errorf(
				"%s: official overlay %q is not available for Talos version %s", ref, name, version,
			)
		}

		for _, extension := range schematic.Customization.SystemExtensions.Official {
			name := currentName(extension)
			if !slices.Contains(officialExtensions, name) && !IsNewerTalos(version) {
				return fmt.Errorf(
					"%s: official extension %q is not available for Talos version %s", ref,
					extension, version,
				)
			}
		}
	}

	if !isReleased(version) {
		return fmt.Errorf("%s: manifest unknown: the lab has no Talos %s", ref, version)
	}

	return nil
}

// Lookup returns a stored schematic and its YAML. Both are empty for an unknown ID.
func (f *Factory) Lookup(id string) (*Schematic, string) {
	text, _ := f.read(id)

	schematic, err := Parse(text)
	if err != nil {
		return &Schematic{}, ""
	}

	return schematic, string(text)
}

// Extensions returns the system extensions in a schematic's image, or nil for an unknown ID.
func (f *Factory) Extensions(id, talosVersion string) []extensions.Metadata {
	var installed []extensions.Metadata

	schematic, _ := f.Lookup(id)
	for _, name := range officialExtensions {
		hasName := func(extension string) bool { return currentName(extension) == name }
		if slices.ContainsFunc(schematic.Customization.SystemExtensions.Official, hasName) {
			installed = append(installed, extensions.Metadata{
				Name: name, Version: talosVersion, Author: "Sidero Labs",
			})
		}
	}

	return installed
}

// Handler serves the part of Image Factory's HTTP API that phoebe uses.
func (f *Factory) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /schematics", f.postSchematic)
	mux.HandleFunc("GET /schematics/{id}", f.getSchematic)
	mux.Handle("GET /version/{version}/extensions/official", list("siderolabs/", officialExtensions))
	mux.Handle("GET /version/{version}/overlays/official", list("", officialOverlays))

	return mux
}

func (f *Factory) postSchematic(w http.ResponseWriter, r *http.Request) {
	text, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 1<<20))
	if err == nil && len(text) == 0 {
		err = io.EOF
	}

	id := ""
	if err == nil {
		id, err = f.Submit(string(text))
	}

	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)

		return
	}

	w.WriteHeader(http.StatusCreated)
	_ = json.NewEncoder(w).Encode(map[string]string{"id": id})
}

func (f *Factory) getSchematic(w http.ResponseWriter, r *http.Request) {
	text, err := f.read(r.PathValue("id"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
	}

	_, _ = w.Write(text)
}

// list serves a list of extensions or overlays.
func list(prefix string, names []string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !isReleased(r.PathValue("version")) {
			http.Error(w, "version is not available", http.StatusNotFound)

			return
		}

		listed := []map[string]string{}
		for _, name := range names {
			listed = append(listed, map[string]string{"name": prefix + name})
		}

		_ = json.NewEncoder(w).Encode(listed)
	}
}
