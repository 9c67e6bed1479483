package machine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"

	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/cel"
	"github.com/siderolabs/talos/pkg/machinery/compatibility"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/configdiff"
	"github.com/siderolabs/talos/pkg/machinery/config/configloader"
	"github.com/siderolabs/talos/pkg/machinery/config/types/block/blockhelpers"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	configres "github.com/siderolabs/talos/pkg/machinery/resources/config"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"go.yaml.in/yaml/v4"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	modeNoReboot = machine.ApplyConfigurationRequest_NO_REBOOT
	modeReboot   = machine.ApplyConfigurationRequest_REBOOT
	modeStaged   = machine.ApplyConfigurationRequest_STAGED
	modeTry      = machine.ApplyConfigurationRequest_TRY
)

// ApplyConfiguration takes a machine config. The first one ends maintenance mode.
func (s *server) ApplyConfiguration(ctx context.Context, in *machine.ApplyConfigurationRequest) (*machine.ApplyConfigurationResponse, error) {
	s.configuring.Lock()
	defer s.configuring.Unlock()

	// Up to Talos 1.13, even a dry run or a rejected config cancels the revert of a tried one.
	if !s.since("v1.14") && in.GetMode() != modeTry {
		s.cancelRevert()
	}

	cfg, warnings, err := s.load(ctx, in.GetData())
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}

	if s.config() != nil && s.since("v1.14") && in.GetMode() == modeReboot {
		return nil, status.Error(codes.Unimplemented, "the REBOOT mode is not supported, please use AUTO or NO_REBOOT modes instead")
	}

	mode, details := modeNoReboot, "Applied configuration without a reboot"
	// From 1.14 on Talos never reboots for a config, and does not tell what waits for the next boot.
	if current := s.config(); current != nil && !s.since("v1.14") {
		switch err := canApplyImmediate(current, cfg); {
		case err != nil && (in.GetMode() == modeNoReboot || in.GetMode() == modeTry):
			return nil, status.Error(codes.InvalidArgument, err.Error())
		case err != nil, in.GetMode() == modeReboot:
			mode, details = modeReboot, "Applied configuration with a reboot"
		}
	}

	if in.GetMode() == modeStaged {
		mode, details = modeStaged, "Staged configuration to be applied after the next reboot"
	}

	if in.GetDryRun() {
		diff, err := configdiff.DiffConfigs(s.config(), cfg)
		if err != nil {
			return nil, err
		}

		if diff == "" {
			diff = "No changes."
		}

		details = fmt.Sprintf("Dry run summary:\n%s (skipped in dry-run).\nConfig diff:\n\n%s", details, diff)
	} else if in.GetMode() == modeTry && s.config() != nil {
		timeout := constants.ConfigTryTimeout
		if in.GetTryModeTimeout() != nil {
			timeout = in.GetTryModeTimeout().AsDuration()
		}

		mode = modeTry
		details += "\nThe config is applied in 'try' mode and will be automatically reverted back in " +
			timeout.String()

		if err := s.try(cfg, timeout); err != nil {
			return nil, err
		}
	} else if err := s.apply(cfg, mode); err != nil {
		return nil, err
	}

	return &machine.ApplyConfigurationResponse{Messages: []*machine.ApplyConfiguration{{Mode: mode, ModeDetails: details, Warnings: warnings}}}, nil
}

// metal is how configs for real machines are validated.
type metal struct{ installed bool }

func (metal) String() string          { return "metal" }
func (m metal) RequiresInstall() bool { return !m.installed }
func (metal) InContainer() bool       { return false }

// newDocuments are those that came with a version of Talos: an older one refuses them.
var newDocuments = map[string]*regexp.Regexp{
	"v1.13": regexp.MustCompile(`^(BlackholeRoute|Environment|ExternalVolume|ImageVerification|KubeSpan|RoutingRule|TCPProbe|VRF)Config$`),
	"v1.14": regexp.MustCompile(`^(BGPInstance|CRI.+|Container|Discovery.+|EtcFile|Filesystem.+|HTTPProbe|ImageCache|KernelModule|` +
		`Kube([^S]|S[^p]).+|LVM.+|RAIDArray|SecurityProfile|Sysctl|Sysfs|UdevRules|UnattendedInstall|Veth)Config$`),
}

// knows fails, in Talos's words, at the first document that the Talos that runs does not know.
func (b *boot) knows(data []byte) error {
	for decoder := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var (
			document yaml.Node
			head     struct {
				APIVersion string `yaml:"apiVersion"`
				Kind, Name string
			}
		)

		if decoder.Decode(&document) != nil || document.Decode(&head) != nil {
			return nil // the end, or an error of which the loader tells
		}

		for since, kinds := range newDocuments {
			if !b.since(since) && kinds.MatchString(head.Kind) {
				return fmt.Errorf("error decoding document %s/%s/%s (line %d): %q %q: not registered",
					head.APIVersion, head.Kind, head.Name, document.Content[0].Line, head.Kind, head.APIVersion)
			}
		}
	}
}

func (b *boot) supportsKubernetes(cfg config.Provider) error {
	if b.since("v1.15") { // this program knows no rule for those that are yet to come
		return nil
	}

	talos, err := compatibility.ParseTalosVersion(&machine.VersionInfo{Tag: b.system.Version})
	if err != nil {
		return err
	}

	kubernetes, err := compatibility.KubernetesVersionFromImageRef(cfg.K8sKubeletConfig().Image())
	if err == nil {
		err = kubernetes.SupportedWith(talos)
	}

	if err != nil {
		return fmt.Errorf("kubelet image is not valid: %w", err)
	}

	return nil
}

func (b *boot) load(ctx context.Context, data []byte) (config.Provider, []string, error) {
	if err := b.knows(data); err != nil {
		return nil, nil, err
	}

	cfg, err := configloader.NewFromBytes(data)
	if err != nil {
		return nil, nil, err
	}

	if !cfg.CompleteForBoot() {
		return nil, nil, errors.New("the machine config is not complete: did you mean to patch it?")
	}

	warnings, err := cfg.ValidateAtRuntime(ctx, b.state, metal{installed: b.device != ""})

	return cfg, warnings, errors.Join(err, b.supportsKubernetes(cfg))
}

// persist shows a config as the one for the next boot.
func (b *boot) persist(cfg config.Provider) error {
	_, err := b.put(configres.NewMachineConfigWithID(cfg, configres.PersistentID))

	return err
}

func (b *boot) apply(cfg config.Provider, mode machine.ApplyConfigurationRequest_Mode) error {
	b.cancelRevert()
	b.logf("apply config request: mode %s", mode)

	if b.config() == nil || b.device == "" {
		return b.applyFirst(cfg, mode)
	}

	if err := b.disk.setConfig(cfg); err != nil {
		return err
	}

	b.log("config applied, mode %s", mode)

	if err := b.persist(cfg); err != nil {
		return err
	}

	if mode == modeNoReboot {
		return b.applyLive(cfg)
	}

	if mode == modeReboot {
		b.submit(sequence{name: "reboot", stage: runtime.MachineStageRebooting, kexec: true})
	}

	return nil
}

// applyFirst installs Talos where there is none. Otherwise what runs becomes the node.
func (b *boot) applyFirst(cfg config.Provider, mode machine.ApplyConfigurationRequest_Mode) error {
	installed, err := b.disk.installation()

	switch {
	case err != nil || mode == modeStaged:
		return err
	case b.config() == nil && !b.isStage(runtime.MachineStageMaintenance):
		return status.Error(codes.FailedPrecondition, "the machine has got its configuration already")
	case b.device == "":
		isUnattended := cfg.UnattendedInstallConfig() != nil // by Talos 1.14's own document it installs while it boots
		_, noDisk := b.installDisk(cfg)

		_, noImage := b.pull(context.Background(), installerImage(cfg))
		if isUnattended && (noDisk != nil || noImage != nil) {
			return b.keep(cfg, noDisk)
		}

		stage := map[bool]runtime.MachineStage{true: runtime.MachineStageBooting, false: runtime.MachineStageInstalling}[isUnattended]
		b.submit(sequence{name: "install", stage: stage, last: func() error { return b.install(cfg) }, kexec: true})
	case installed.Device == "":
		b.log("its disk was wiped since it booted: Talos waits for a partition until it is switched off and on")
	default:
		b.setStage(runtime.MachineStageBooting)

		b.applied <- cfg
	}

	return nil
}

// install installs Talos. Where that fails the machine comes back in maintenance mode.
func (b *boot) install(cfg config.Provider) error {
	device, err := b.installDisk(cfg)
	if err != nil {
		return err
	}

	wanted, err := b.pull(context.Background(), installerImage(cfg))
	if err != nil {
		return err
	}

	if err := b.disk.wipe(); err != nil {
		return err
	}

	if b.use("interrupt-install") {
		b.log("power cut while its disk was formatted")

		return b.disk.setInstallation(installation{Device: device})
	}

	b.log("installed %s on %s", wanted.Version, device)

	return errors.Join(b.disk.setInstallation(installation{Device: device, Active: &wanted}), b.disk.setConfig(cfg))
}

// keep has the machine wait with a config by which it cannot install Talos. It takes another one.
func (b *boot) keep(cfg config.Provider, noDisk error) error {
	_, err := b.setConfig(cfg)

	status := installationIs(runtime.UnattendedInstallPhaseInstalling)
	if noDisk != nil {
		status.TypedSpec().Phase, status.TypedSpec().Error = runtime.UnattendedInstallPhasePending, noDisk.Error()
	}

	_, failed := b.put(status)
	b.setStage(runtime.MachineStageBooting)

	return errors.Join(err, failed, b.persist(cfg))
}

func installerImage(cfg config.Provider) string {
	if unattended := cfg.UnattendedInstallConfig(); unattended != nil {
		return unattended.InstallerImage()
	}

	return cfg.Machine().Install().Image()
}

func (b *boot) installDisk(cfg config.Provider) (string, error) {
	var selector *cel.Expression

	if unattended := cfg.UnattendedInstallConfig(); unattended != nil {
		selector = new(unattended.VolumeSelector())
	} else {
		declared, err := cfg.Machine().Install().DiskMatchExpression()
		if err != nil || declared == nil {
			return cfg.Machine().Install().Disk(), err
		}

		selector = declared
	}

	disks, err := blockhelpers.MatchDisks(context.Background(), b.state, selector)
	if err != nil || len(disks) == 0 {
		return "", errors.Join(err, errors.New("no disk matched the selector"))
	}

	return disks[0].TypedSpec().DevPath, nil
}

// canApplyImmediate is Talos's rule up to 1.13: what is not made equal here needs a reboot.
func canApplyImmediate(current, wanted config.Provider) error {
	now, next := current.RawV1Alpha1(), wanted.RawV1Alpha1().DeepCopy()
	next.ConfigDebug, next.ClusterConfig = now.ConfigDebug, now.ClusterConfig

	m, n := next.MachineConfig, now.MachineConfig
	m.MachineCA, m.MachineAcceptedCAs, m.MachineCertSANs = n.MachineCA, n.MachineAcceptedCAs, n.MachineCertSANs
	m.MachineTime, m.MachineInstall, m.MachineNetwork = n.MachineTime, n.MachineInstall, n.MachineNetwork
	m.MachineSysfs, m.MachineSysctls, m.MachineKernel = n.MachineSysfs, n.MachineSysctls, n.MachineKernel
	m.MachineLogging, m.MachineControlPlane, m.MachineKubelet = n.MachineLogging, n.MachineControlPlane, n.MachineKubelet
	m.MachineRegistries, m.MachinePods, m.MachineSeccompProfiles = n.MachineRegistries, n.MachinePods, n.MachineSeccompProfiles
	m.MachineNodeAnnotations, m.MachineNodeLabels, m.MachineNodeTaints = n.MachineNodeAnnotations, n.MachineNodeLabels, n.MachineNodeTaints

	if f, g := m.MachineFeatures, n.MachineFeatures; f != nil && g != nil {
		f.KubernetesTalosAPIAccessConfig, f.KubePrismSupport, f.HostDNSSupport = g.KubernetesTalosAPIAccessConfig, g.KubePrismSupport, g.HostDNSSupport
		f.ImageCacheSupport, f.FeatureNodeAddressSortAlgorithm = g.ImageCacheSupport, g.FeatureNodeAddressSortAlgorithm
	}

	if !reflect.DeepEqual(now, next) {
		return errors.New("this config change can't be applied in immediate mode")
	}

	return nil
}
