package machine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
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

// resourceTypes are the Talos resources that the lab serves to `talosctl get`.
var resourceTypes = []meta.ResourceWithRD{
	&block.Device{}, &block.Disk{}, &block.DiscoveredVolume{}, &block.SystemDisk{},
	&block.VolumeStatus{},
	&cluster.Member{}, &configres.MachineConfig{},
	&hardware.MemoryModule{}, &hardware.PCIDevice{}, &hardware.Processor{},
	&hardware.SystemInformation{},
	&k8s.APIServerConfig{}, &k8s.ControllerManagerConfig{}, &k8s.SchedulerConfig{}, &k8s.Endpoint{},
	&k8s.KubeletSpec{}, &k8s.Manifest{}, &k8s.Nodename{}, &k8s.NodeStatus{}, &k8s.StaticPod{},
	&k8s.StaticPodStatus{}, &k8s.NodeIP{},
	&network.AddressStatus{}, &network.HostnameStatus{}, &network.LinkStatus{},
	&network.RouteStatus{}, &network.ResolverStatus{}, &network.TimeServerStatus{},
	&network.ResolverSpec{}, &network.TimeServerSpec{},
	&runtime.ExtensionStatus{}, &runtime.KernelParamStatus{}, &runtime.MachineStatus{},
	&runtime.PlatformMetadata{}, &runtime.SecurityState{}, &runtime.UnattendedInstallStatus{},
	&runtime.Version{}, &runtime.KernelCmdline{}, &runtime.MetaKey{}, &runtime.BootID{},
	&secrets.KubernetesRoot{}, &secrets.OSRoot{}, &v1alpha1.Service{}, &runtime.Diagnostic{},
}

func newState(served []meta.ResourceDefinitionSpec) (state.State, error) {
	st := state.WrapCore(namespaced.NewState(inmem.Build))
	ctx := context.Background()

	for _, spec := range served {
		definition, err := meta.NewResourceDefinition(spec)
		if err == nil {
			err = st.Create(ctx, definition, state.WithCreateOwner(meta.Owner))
		}

		if err != nil {
			return nil, err
		}
	}

	return st, registry.NewResourceRegistry(st).RegisterDefault(ctx)
}

// publish creates or updates Talos resources. An unchanged resource keeps its version, because
// clients use versions to detect changes.
func (t *runningTalos) publish(all ...resource.Resource) (changed bool, err error) {
	ctx := context.Background()

	for _, wanted := range all {
		current, err := t.state.Get(ctx, wanted.Metadata())

		switch {
		case state.IsNotFoundError(err):
			err = t.state.Create(ctx, wanted)
		case err != nil:
			return changed, err
		case reflect.DeepEqual(current.Spec(), wanted.Spec()):
			continue
		default:
			wanted.Metadata().SetVersion(current.Metadata().Version())
			err = t.state.Update(ctx, wanted)
		}

		if err != nil {
			return changed, err
		}

		changed = true
	}

	return changed, nil
}

// unpublish destroys a resource if it exists.
func (t *runningTalos) unpublish(r resource.Resource) error {
	if err := t.state.Destroy(context.Background(), r.Metadata()); !state.IsNotFoundError(err) {
		return err
	}

	return nil
}

// replaceResources publishes the wanted resources, and destroys all others of that kind.
func (t *runningTalos) replaceResources(kind resource.Kind, wanted []resource.Resource) error {
	ctx := context.Background()

	current, err := t.state.List(ctx, kind)
	if err != nil {
		return err
	}

	for _, r := range current.Items {
		if !slices.ContainsFunc(wanted, func(w resource.Resource) bool {
			return w.Metadata().ID() == r.Metadata().ID()
		}) {
			err = errors.Join(err, t.state.Destroy(ctx, r.Metadata()))
		}
	}

	_, publishErr := t.publish(wanted...)

	return errors.Join(err, publishErr)
}

// resourceVersion returns a resource's version, or "" if it does not exist.
func (t *runningTalos) resourceVersion(namespace, resourceType, id string) string {
	found, err := t.state.Get(
		context.Background(),
		resource.NewMetadata(namespace, resourceType, id, resource.VersionUndefined),
	)
	if err != nil {
		return ""
	}

	return found.Metadata().Version().String()
}

// publishMachineResources publishes the resources that exist even without a machine config.
func (t *runningTalos) publishMachineResources() error {
	version := runtime.NewVersion()
	version.TypedSpec().Version = t.build.Version

	security := runtime.NewSecurityStateSpec(runtime.NamespaceName)
	security.TypedSpec().SecureBoot = t.build.isSecureBoot()
	security.TypedSpec().BootedWithUKI = t.build.isSecureBoot()

	cmdline := runtime.NewKernelCmdline()
	cmdline.TypedSpec().Cmdline = t.cmdline()

	platform := runtime.NewPlatformMetadataSpec(runtime.NamespaceName, runtime.PlatformMetadataID)
	platform.TypedSpec().Platform = "metal"

	boot := runtime.NewBootID()
	boot.TypedSpec().BootID = t.bootID

	all := []resource.Resource{version, security, cmdline, platform, boot}
	_, err := t.publish(slices.Concat(all, t.defaultDisks(), t.extensionStatuses())...)

	return errors.Join(
		err, t.publishHardware(), t.applyLoseDiskFault(), t.publishVolumes(), t.publishMeta(),
	)
}

// defaultDisks returns a disk of each common type, so that configs for real machines match one.
func (t *runningTalos) defaultDisks() (all []resource.Resource) {
	for name, transport := range map[string]string{
		"nvme0n1": "nvme", "sda": "sata", "vda": "virtio",
	} {
		disk := block.NewDisk(block.NamespaceName, name)
		spec := disk.TypedSpec()
		spec.DevPath = "/dev/" + name
		spec.Transport = transport
		spec.Model = "Simulated"
		spec.Serial = t.Name + "-" + name
		spec.SetSize(64 << 30)

		if transport == "nvme" {
			spec.WWID = fmt.Sprintf("eui.%016x", t.Address.As4())
		}

		all = append(all, disk)
	}

	return all
}

// extensionStatuses lists the system extensions. As in Image Factory's images, the last one holds
// the schematic's ID and YAML.
func (t *runningTalos) extensionStatuses() (all []resource.Resource) {
	schematic := extensions.Metadata{Name: "schematic", Version: t.build.Schematic}
	_, schematic.ExtraInfo = t.lab.options.Factory.Lookup(t.build.Schematic)

	installed := append(
		slices.Clone(t.lab.options.Factory.Extensions(t.build.Schematic, t.build.Version)),
		schematic,
	)
	for i, metadata := range installed {
		extension := runtime.NewExtensionStatus(runtime.NamespaceName, strconv.Itoa(i))
		extension.TypedSpec().Metadata = metadata

		if metadata.Version != "" {
			all = append(all, extension)
		}
	}

	return all
}

// applyLoseDiskFault removes one data disk if the fault is active: the last by name, ignoring USB.
func (t *runningTalos) applyLoseDiskFault() error {
	disks, err := safe.StateListAll[*block.Disk](context.Background(), t.state)
	if err != nil || !t.bootedWithFault(faultLoseDisk) {
		return err
	}

	lostDisk := ""

	for disk := range disks.All() {
		if spec := disk.TypedSpec(); spec.DevPath != t.systemDiskPath && spec.Transport != "usb" {
			lostDisk = max(lostDisk, disk.Metadata().ID())
		}
	}

	if lostDisk == "" {
		return nil
	}

	return t.state.Destroy(
		context.Background(), block.NewDisk(block.NamespaceName, lostDisk).Metadata(),
	)
}

// activateConfig makes cfg the active config and publishes the resources derived from it. It
// reports whether the kubelet has to restart.
func (t *runningTalos) activateConfig(cfg config.Provider) (restartKubelet bool, err error) {
	t.mutex.Lock()
	changesCA := t.active != nil &&
		!slices.EqualFunc(kubernetesCAs(t.active), kubernetesCAs(cfg), bytes.Equal)
	t.active = cfg
	t.mutex.Unlock()

	hostname := network.NewHostnameStatus(network.NamespaceName, network.HostnameID)
	hostname.TypedSpec().Hostname = t.hostname()

	nodename := k8s.NewNodename(k8s.NamespaceName, k8s.NodenameID)
	nodename.TypedSpec().Nodename = strings.ToLower(t.hostname())

	all := []resource.Resource{
		configres.NewMachineConfigWithID(cfg, configres.ActiveID), hostname, nodename,
		timeServerStatus(cfg),
	}

	if cfg.UnattendedInstallConfig() != nil && t.systemDiskPath != "" {
		all = append(all, unattendedInstallStatus(runtime.UnattendedInstallPhaseInstalled))
	}

	if t.isControlPlane() {
		all = append(all, controlPlaneResources(cfg)...)
		t.renderPodConfigs(cfg)

		if t.talosAtLeast("v1.15") {
			t.buildEtcdArguments(cfg)
		}

		if err := t.publishManifests(cfg); err != nil {
			return false, err
		}
	}

	if _, err := t.publish(all...); err != nil {
		return false, err
	}

	restartKubelet, err = t.publish(kubeletSpec(cfg))
	t.loadModules(cfg)

	return restartKubelet || changesCA, errors.Join(err, t.publishVolumes(), t.setKernelParams(cfg))
}

func controlPlaneResources(cfg config.Provider) []resource.Resource {
	server := k8s.NewAPIServerConfig(k8s.APIServerConfigID)
	server.TypedSpec().Image = cfg.K8sAPIServerConfig().Image()
	server.TypedSpec().ExtraArgs = toArgValues(cfg.K8sAPIServerConfig().ExtraArgs())

	manager := k8s.NewControllerManagerConfig(k8s.ControllerManagerConfigID)
	manager.TypedSpec().Image = cfg.K8sControllerManagerConfig().Image()
	manager.TypedSpec().ExtraArgs = toArgValues(cfg.K8sControllerManagerConfig().ExtraArgs())

	scheduler := k8s.NewSchedulerConfig(k8s.SchedulerConfigID)
	scheduler.TypedSpec().Image = cfg.K8sSchedulerConfig().Image()
	scheduler.TypedSpec().ExtraArgs = toArgValues(cfg.K8sSchedulerConfig().ExtraArgs())

	// `talosctl rotate-ca` reads the current CAs from these two.
	osRoot := secrets.NewOSRoot(secrets.OSRootID)
	osRoot.TypedSpec().IssuingCA = cfg.Machine().Security().IssuingCA()
	kubernetesRoot := secrets.NewKubernetesRoot(secrets.KubernetesRootID)
	kubernetesRoot.TypedSpec().IssuingCA = cfg.K8sAPIServerCAConfig().IssuingCA()

	return []resource.Resource{server, manager, scheduler, osRoot, kubernetesRoot}
}

func kubeletSpec(cfg config.Provider) *k8s.KubeletSpec {
	kubeletConfig := cfg.K8sKubeletConfig()
	spec := k8s.NewKubeletSpec(k8s.NamespaceName, k8s.KubeletID)
	spec.TypedSpec().Image = kubeletConfig.Image()
	spec.TypedSpec().Config = kubeletConfig.ExtraConfig()

	for _, name := range slices.Sorted(maps.Keys(kubeletConfig.ExtraArgs())) {
		spec.TypedSpec().Args = append(
			spec.TypedSpec().Args, "--"+name+"="+strings.Join(kubeletConfig.ExtraArgs()[name], ","),
		)
	}

	return spec
}

func unattendedInstallStatus(
	phase runtime.UnattendedInstallPhase,
) *runtime.UnattendedInstallStatus {
	status := runtime.NewUnattendedInstallStatus()
	status.TypedSpec().Phase = phase

	return status
}

func toArgValues(args map[string][]string) map[string]k8s.ArgValues {
	converted := map[string]k8s.ArgValues{}
	for name, values := range args {
		converted[name] = k8s.ArgValues{Values: values}
	}

	return converted
}
