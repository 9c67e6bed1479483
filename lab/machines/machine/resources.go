package machine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/cosi-project/runtime/pkg/resource/meta"
	"github.com/cosi-project/runtime/pkg/safe"
	"github.com/cosi-project/runtime/pkg/state"
	"github.com/cosi-project/runtime/pkg/state/impl/inmem"
	"github.com/cosi-project/runtime/pkg/state/impl/namespaced"
	"github.com/cosi-project/runtime/pkg/state/registry"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/extensions"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
	"github.com/siderolabs/talos/pkg/machinery/resources/cluster"
	configres "github.com/siderolabs/talos/pkg/machinery/resources/config"
	"github.com/siderolabs/talos/pkg/machinery/resources/hardware"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"github.com/siderolabs/talos/pkg/machinery/resources/network"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"github.com/siderolabs/talos/pkg/machinery/resources/secrets"
	"github.com/siderolabs/talos/pkg/machinery/resources/v1alpha1"
)

// resourceTypes are those of Talos that clients of the lab ask for.
var resourceTypes = []meta.ResourceWithRD{
	&block.Disk{}, &block.DiscoveredVolume{}, &block.SystemDisk{}, &block.VolumeStatus{},
	&cluster.Member{}, &configres.MachineConfig{}, &network.HostnameStatus{},
	&k8s.APIServerConfig{}, &k8s.ControllerManagerConfig{}, &k8s.SchedulerConfig{}, &k8s.Endpoint{}, &k8s.KubeletSpec{}, &k8s.Manifest{},
	&k8s.Nodename{}, &k8s.NodeStatus{}, &k8s.StaticPod{}, &k8s.StaticPodStatus{}, &runtime.KernelParamStatus{},
	&runtime.ExtensionStatus{}, &runtime.MachineStatus{}, &runtime.PlatformMetadata{}, &runtime.SecurityState{}, &runtime.UnattendedInstallStatus{}, &runtime.Version{},
	&secrets.KubernetesRoot{}, &secrets.OSRoot{}, &v1alpha1.Service{},
	&hardware.MemoryModule{}, &hardware.PCIDevice{}, &hardware.Processor{}, &hardware.SystemInformation{}, &network.AddressStatus{}, &network.LinkStatus{},
	&network.RouteStatus{}, &network.ResolverStatus{},
}

func newState() (state.State, error) {
	st := state.WrapCore(namespaced.NewState(inmem.Build))
	types := registry.NewResourceRegistry(st)
	ctx := context.Background()

	err := types.RegisterDefault(ctx)
	for _, r := range resourceTypes {
		err = errors.Join(err, types.Register(ctx, r))
	}

	return st, err
}

// put creates or updates resources. An equal one keeps its version, by which clients see changes.
func (b *boot) put(all ...resource.Resource) (changed bool, err error) {
	ctx := context.Background()

	for _, wanted := range all {
		current, err := b.state.Get(ctx, wanted.Metadata())

		switch {
		case state.IsNotFoundError(err):
			err = b.state.Create(ctx, wanted)
		case err != nil || reflect.DeepEqual(current.Spec(), wanted.Spec()):
			continue
		default:
			wanted.Metadata().SetVersion(current.Metadata().Version())
			err = b.state.Update(ctx, wanted)
		}

		if err != nil {
			return changed, err
		}

		changed = true
	}

	return changed, nil
}

// remove destroys a resource if it exists.
func (b *boot) remove(r resource.Resource) error {
	if err := b.state.Destroy(context.Background(), r.Metadata()); !state.IsNotFoundError(err) {
		return err
	}

	return nil
}

// putAll makes the resources of one type exactly these.
func (b *boot) putAll(kind resource.Kind, wanted []resource.Resource) error {
	ctx := context.Background()

	current, err := b.state.List(ctx, kind)
	if err != nil {
		return err
	}

	for _, r := range current.Items {
		if !slices.ContainsFunc(wanted, func(w resource.Resource) bool { return w.Metadata().ID() == r.Metadata().ID() }) {
			err = errors.Join(err, b.state.Destroy(ctx, r.Metadata()))
		}
	}

	_, putErr := b.put(wanted...)

	return errors.Join(err, putErr)
}

func (b *boot) version(namespace, ofType, id string) string {
	found, err := b.state.Get(context.Background(), resource.NewMetadata(namespace, ofType, id, resource.VersionUndefined))
	if err != nil {
		return ""
	}

	return found.Metadata().Version().String()
}

// describeMachine puts what is true of the machine before it has a config.
func (b *boot) describeMachine() error {
	version := runtime.NewVersion()
	version.TypedSpec().Version = b.system.Version

	security := runtime.NewSecurityStateSpec(runtime.NamespaceName)
	security.TypedSpec().SecureBoot = b.system.isSecureBoot()

	platform := runtime.NewPlatformMetadataSpec(runtime.NamespaceName, runtime.PlatformMetadataID)
	platform.TypedSpec().Platform = "metal"

	all := []resource.Resource{version, security, platform}

	// A disk of each common kind, so that configs for real machines find theirs.
	for name, transport := range map[string]string{"nvme0n1": "nvme", "sda": "sata", "vda": "virtio"} {
		disk := block.NewDisk(block.NamespaceName, name)
		spec := disk.TypedSpec()
		spec.DevPath, spec.Transport, spec.Model, spec.Serial = "/dev/"+name, transport, "Simulated", b.Name+"-"+name
		spec.SetSize(64 << 30)

		if transport == "nvme" {
			spec.WWID = fmt.Sprintf("eui.%016x", b.Address.As4())
		}

		all = append(all, disk)
	}

	// The last extension names the schematic, whose text is known of the image that the machine came with.
	last := extensions.Metadata{Name: "schematic", Version: b.system.Schematic}
	if last.Version == b.medium.Schematic {
		last.ExtraInfo = b.made.Schematic
	}

	installed := append(slices.Clone(b.lab.options.Factory.Installed(b.system.Schematic, b.system.Version)), last)
	for i, metadata := range installed {
		extension := runtime.NewExtensionStatus(runtime.NamespaceName, strconv.Itoa(i))
		extension.TypedSpec().Metadata = metadata

		if metadata.Version != "" {
			all = append(all, extension)
		}
	}

	_, err := b.put(all...)

	return errors.Join(err, b.describeHardware(), b.loseDisk(), b.describeDisk())
}

// loseDisk takes the last disk away that is neither the system's nor a stick.
func (b *boot) loseDisk() error {
	disks, err := safe.StateListAll[*block.Disk](context.Background(), b.state)
	if err != nil || !b.suffers("lose-disk") {
		b.lost = ""

		return err
	}

	for disk := range disks.All() {
		if spec := disk.TypedSpec(); spec.DevPath != b.device && spec.Transport != "usb" {
			b.lost = max(b.lost, disk.Metadata().ID())
		}
	}

	if b.lost == "" {
		return nil
	}

	return b.state.Destroy(context.Background(), block.NewDisk(block.NamespaceName, b.lost).Metadata())
}

// describeDisk puts the system disk and its partitions.
func (b *boot) describeDisk() error {
	installed, err := b.disk.installation()
	if err != nil {
		return err
	}

	missing := block.NewVolumeStatus(block.NamespaceName, constants.MetaPartitionLabel)
	missing.TypedSpec().Phase = block.VolumePhaseMissing

	volumes := []resource.Resource{missing}
	if b.device != "" { // also after it was wiped: Talos goes by what was there at boot
		volumes = nil
	}

	partitions, err := b.made.specs("discoveredvolumes") // those that are not Talos's
	if err != nil {
		return err
	}

	partitions = slices.DeleteFunc(partitions, func(r resource.Resource) bool {
		return b.lost != "" && strings.HasPrefix(r.Metadata().ID(), b.lost)
	})
	disk := filepath.Base(b.device)

	for i, partition := range []struct{ label, content string }{
		{constants.EFIPartitionLabel, "vfat"},
		{constants.BIOSGrubPartitionLabel, ""},
		{constants.BootPartitionLabel, "xfs"},
		{constants.MetaPartitionLabel, "talosmeta"},
		{constants.StatePartitionLabel, "xfs"},
		{constants.EphemeralPartitionLabel, "xfs"},
	} {
		folder, isData := b.disk.partitions()[partition.label]
		if _, err := os.Stat(folder); b.device == "" || isData && err != nil {
			continue
		}

		name := disk + strconv.Itoa(i+1)
		if strings.ContainsAny(disk[len(disk)-1:], "0123456789") {
			name = disk + "p" + strconv.Itoa(i+1)
		}

		found := block.NewDiscoveredVolume(block.NamespaceName, name)
		found.TypedSpec().DevPath, found.TypedSpec().Type, found.TypedSpec().Parent = "/dev/"+name, "partition", disk
		found.TypedSpec().ParentDevPath = b.device
		found.TypedSpec().PartitionLabel, found.TypedSpec().Name = partition.label, partition.content

		// An interrupted installation leaves these two without content.
		if installed.Active == nil && (partition.label == constants.BootPartitionLabel || partition.label == constants.MetaPartitionLabel) {
			found.TypedSpec().Name = ""
		}

		if installed.Device != "" {
			partitions = append(partitions, found)
		}

		if isData && b.config() != nil || partition.label == constants.MetaPartitionLabel {
			volume := block.NewVolumeStatus(block.NamespaceName, partition.label)
			volume.TypedSpec().Phase, volume.TypedSpec().Location = block.VolumePhaseReady, "/dev/"+name
			volume.TypedSpec().ParentLocation = b.device
			volumes = append(volumes, volume)
		}
	}

	volumes = append(volumes, b.declaredVolumes()...)

	var system []resource.Resource

	if installed.Device != "" {
		found := block.NewSystemDisk(block.NamespaceName, block.SystemDiskID)
		found.TypedSpec().DiskID, found.TypedSpec().DevPath = disk, b.device
		system = append(system, found)
	}

	return errors.Join(
		b.putAll(block.NewSystemDisk(block.NamespaceName, "").Metadata(), system),
		b.putAll(block.NewVolumeStatus(block.NamespaceName, "").Metadata(), volumes),
		b.putAll(block.NewDiscoveredVolume(block.NamespaceName, "").Metadata(), partitions),
	)
}

// setConfig puts the resources that follow from a machine config.
func (b *boot) setConfig(cfg config.Provider) (changesKubelet bool, err error) {
	b.mutex.Lock()
	changesCA := b.active != nil && !slices.EqualFunc(kubernetesCAs(b.active), kubernetesCAs(cfg), bytes.Equal)
	b.active = cfg
	b.mutex.Unlock()

	hostname := network.NewHostnameStatus(network.NamespaceName, network.HostnameID)
	hostname.TypedSpec().Hostname = b.hostname()

	nodename := k8s.NewNodename(k8s.NamespaceName, k8s.NodenameID)
	nodename.TypedSpec().Nodename = strings.ToLower(b.hostname())

	all := []resource.Resource{
		configres.NewMachineConfigWithID(cfg, configres.ActiveID), hostname, nodename,
	}

	if cfg.UnattendedInstallConfig() != nil {
		all = append(all, installationIs(runtime.UnattendedInstallPhaseInstalled))
	}

	if b.isControlPlane() {
		server, manager, scheduler := k8s.NewAPIServerConfig(k8s.APIServerConfigID), k8s.NewControllerManagerConfig(k8s.ControllerManagerConfigID), k8s.NewSchedulerConfig(k8s.SchedulerConfigID)
		server.TypedSpec().Image, server.TypedSpec().ExtraArgs = cfg.K8sAPIServerConfig().Image(), values(cfg.K8sAPIServerConfig().ExtraArgs())
		manager.TypedSpec().Image, manager.TypedSpec().ExtraArgs = cfg.K8sControllerManagerConfig().Image(), values(cfg.K8sControllerManagerConfig().ExtraArgs())
		scheduler.TypedSpec().Image, scheduler.TypedSpec().ExtraArgs = cfg.K8sSchedulerConfig().Image(), values(cfg.K8sSchedulerConfig().ExtraArgs())

		// talosctl rotate-ca begins with the authorities that they name.
		root, kubernetesRoot := secrets.NewOSRoot(secrets.OSRootID), secrets.NewKubernetesRoot(secrets.KubernetesRootID)
		root.TypedSpec().IssuingCA, kubernetesRoot.TypedSpec().IssuingCA = cfg.Machine().Security().IssuingCA(), cfg.K8sAPIServerCAConfig().IssuingCA()

		all = append(all, server, manager, scheduler, root, kubernetesRoot)

		if err := b.describeManifests(cfg); err != nil {
			return false, err
		}
	}

	if _, err := b.put(all...); err != nil {
		return false, err
	}

	from := cfg.K8sKubeletConfig()
	spec := k8s.NewKubeletSpec(k8s.NamespaceName, k8s.KubeletID)
	spec.TypedSpec().Image, spec.TypedSpec().Config = from.Image(), from.ExtraConfig()

	for _, name := range slices.Sorted(maps.Keys(from.ExtraArgs())) {
		spec.TypedSpec().Args = append(spec.TypedSpec().Args, "--"+name+"="+strings.Join(from.ExtraArgs()[name], ","))
	}

	changesKubelet, err = b.put(spec)
	b.loadModules(cfg)

	return changesKubelet || changesCA, errors.Join(err, b.describeDisk(), b.setKernelParams(cfg))
}

func installationIs(phase runtime.UnattendedInstallPhase) *runtime.UnattendedInstallStatus {
	status := runtime.NewUnattendedInstallStatus()
	status.TypedSpec().Phase = phase

	return status
}

func values(args map[string][]string) map[string]k8s.ArgValues {
	converted := map[string]k8s.ArgValues{}
	for name, values := range args {
		converted[name] = k8s.ArgValues{Values: values}
	}

	return converted
}
