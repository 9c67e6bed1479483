package machine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"

	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/compatibility"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/configdiff"
	"github.com/siderolabs/talos/pkg/machinery/config/configloader"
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

type applyMode = machine.ApplyConfigurationRequest_Mode

// modeDetails are Talos's messages for each outcome.
var modeDetails = map[applyMode]string{
	modeNoReboot: "Applied configuration without a reboot",
	modeReboot:   "Applied configuration with a reboot",
	modeStaged:   "Staged configuration to be applied after the next reboot",
}

// ApplyConfiguration validates and applies a machine config. The first one ends maintenance mode.
func (s *server) ApplyConfiguration(
	ctx context.Context, in *machine.ApplyConfigurationRequest,
) (*machine.ApplyConfigurationResponse, error) {
	s.configMutex.Lock()
	defer s.configMutex.Unlock()

	// Up to Talos 1.13, even a dry run or a rejected config cancels try mode's pending revert.
	if !s.talosAtLeast("v1.14") && in.GetMode() != modeTry {
		s.cancelRevert()
	}

	cfg, warnings, err := s.loadConfig(ctx, in.GetData())
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}

	mode, err := s.resolveMode(cfg, in.GetMode())
	if err != nil {
		return nil, err
	}

	details := modeDetails[mode]

	switch {
	case in.GetDryRun():
		details, err = s.dryRunSummary(cfg, details)
	case in.GetMode() == modeTry && s.config() != nil:
		timeout := constants.ConfigTryTimeout
		if in.GetTryModeTimeout() != nil {
			timeout = in.GetTryModeTimeout().AsDuration()
		}

		mode = modeTry
		details += "\nThe config is applied in 'try' mode and will be automatically " +
			"reverted back in " + timeout.String()
		err = s.applyInTryMode(cfg, timeout)
	default:
		err = s.apply(cfg, mode)
	}

	if err != nil {
		return nil, err
	}

	return &machine.ApplyConfigurationResponse{
		Messages: []*machine.ApplyConfiguration{{
			Mode: mode, ModeDetails: details, Warnings: warnings,
		}},
	}, nil
}

// resolveMode decides whether a config is applied live, applied with a reboot, or staged.
func (t *runningTalos) resolveMode(cfg config.Provider, requested applyMode) (applyMode, error) {
	current := t.config()

	switch {
	case requested == modeStaged:
		return modeStaged, nil
	case current == nil:
		return modeNoReboot, nil
	case t.talosAtLeast("v1.14") && requested == modeReboot:
		return 0, status.Error(
			codes.Unimplemented,
			"the REBOOT mode is not supported, please use AUTO or NO_REBOOT modes instead",
		)
	case t.talosAtLeast("v1.14"): // never reboots, and does not report which changes need a reboot
		return modeNoReboot, nil
	}

	switch err := canApplyImmediate(current, cfg); {
	case err != nil && (requested == modeNoReboot || requested == modeTry):
		return 0, status.Error(codes.InvalidArgument, err.Error())
	case err != nil, requested == modeReboot:
		return modeReboot, nil
	default:
		return modeNoReboot, nil
	}
}

func (t *runningTalos) dryRunSummary(cfg config.Provider, details string) (string, error) {
	diff, err := configdiff.DiffConfigs(t.config(), cfg)
	if err != nil {
		return "", err
	}

	return fmt.Sprintf("Dry run summary:\n%s (skipped in dry-run).\nConfig diff:\n\n%s",
		details, cmp.Or(diff, "No changes.")), nil
}

// metalMode is Talos's validation.RuntimeMode for bare metal.
type metalMode struct{ installed bool }

func (metalMode) String() string          { return "metal" }
func (m metalMode) RequiresInstall() bool { return !m.installed }
func (metalMode) InContainer() bool       { return false }

// documentKindsSince matches the config document kinds that each Talos version introduced.
var documentKindsSince = map[string]*regexp.Regexp{
	"v1.13": regexp.MustCompile(`^(BlackholeRoute|Environment|ExternalVolume|ImageVerification|` +
		`KubeSpan|RoutingRule|TCPProbe|VRF)Config$`),
	"v1.14": regexp.MustCompile(`^(BGPInstance|CRI.+|Container|Discovery.+|EtcFile|` +
		`Filesystem.+|HTTPProbe|ImageCache|KernelModule|Kube([^S]|S[^p]).+|LVM.+|RAIDArray|` +
		`SecurityProfile|Sysctl|Sysfs|UdevRules|UnattendedInstall|Veth)Config$`),
}

// checkDocumentKinds returns Talos's error for the first document too new for the running version.
func (t *runningTalos) checkDocumentKinds(data []byte) error {
	for decoder := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var (
			document yaml.Node
			head     struct {
				APIVersion string `yaml:"apiVersion"`
				Kind, Name string
			}
		)

		if decoder.Decode(&document) != nil || document.Decode(&head) != nil {
			return nil // end of input, or a syntax error that the config loader reports
		}

		for since, kinds := range documentKindsSince {
			if !t.talosAtLeast(since) && kinds.MatchString(head.Kind) {
				return fmt.Errorf(
					"error decoding document %s/%s/%s (line %d): %q %q: not registered",
					head.APIVersion, head.Kind, head.Name, document.Content[0].Line, head.Kind,
					head.APIVersion,
				)
			}
		}
	}
}

func (t *runningTalos) checkKubernetesVersion(cfg config.Provider) error {
	if t.isNewer() { // the Talos library's compatibility table ends before it
		return nil
	}

	talos, err := compatibility.ParseTalosVersion(&machine.VersionInfo{Tag: t.build.Version})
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

// parseConfig decodes a machine config, and rejects what the running Talos does not know.
func (t *runningTalos) parseConfig(data []byte) (config.Provider, error) {
	if t.isNewer() {
		return parseLeniently(data)
	}

	if err := t.checkDocumentKinds(data); err != nil {
		return nil, err
	}

	return configloader.NewFromBytes(data)
}

// loadConfig parses and validates a machine config, and returns it with any warnings.
func (t *runningTalos) loadConfig(
	ctx context.Context, data []byte,
) (config.Provider, []string, error) {
	mode := metalMode{installed: t.systemDiskPath != ""}

	cfg, err := t.parseConfig(data)
	if t.isNewer() {
		err = t.checkSupported(cfg, err, mode)
	}

	if err != nil {
		return nil, nil, err
	}

	if !cfg.CompleteForBoot() {
		return nil, nil, errors.New("the machine config is not complete: did you mean to patch it?")
	}

	warnings, err := cfg.ValidateAtRuntime(ctx, t.state, mode)
	for _, part := range ignoredIn(cfg) {
		warnings = append(warnings, "the lab does not know, and ignores, "+part)
	}

	return cfg, warnings, errors.Join(err, t.checkKubernetesVersion(cfg))
}

// publishPersistentConfig publishes cfg as the resource that shows the next boot's config.
func (t *runningTalos) publishPersistentConfig(cfg config.Provider) error {
	_, err := t.publish(configres.NewMachineConfigWithID(cfg, configres.PersistentID))

	return err
}

// apply saves a config to disk, and then activates it, reboots or leaves it staged.
func (t *runningTalos) apply(cfg config.Provider, mode applyMode) error {
	t.cancelRevert()
	t.logKernel("apply config request: mode %s", mode)

	if t.config() == nil || t.systemDiskPath == "" {
		return t.applyFirstConfig(cfg, mode)
	}

	if err := t.writeToDisk(func() error { return t.disk.setConfig(cfg) }); err != nil {
		return err
	}

	t.logLab("config applied, mode %s", mode)

	if err := t.publishPersistentConfig(cfg); err != nil {
		return err
	}

	if mode == modeNoReboot {
		return t.applyLive(cfg)
	}

	if mode == modeReboot {
		t.requestSequence(sequence{
			name: "reboot", stage: runtime.MachineStageRebooting, kexec: true,
		})
	}

	return nil
}

// canApplyImmediate is Talos's rule up to 1.13. It copies over the fields that can change live, so
// any remaining difference needs a reboot.
func canApplyImmediate(current, wanted config.Provider) error {
	active, next := current.RawV1Alpha1(), wanted.RawV1Alpha1().DeepCopy()
	next.ConfigDebug, next.ClusterConfig = active.ConfigDebug, active.ClusterConfig

	to, from := next.MachineConfig, active.MachineConfig
	to.MachineCA = from.MachineCA
	to.MachineAcceptedCAs = from.MachineAcceptedCAs
	to.MachineCertSANs = from.MachineCertSANs
	to.MachineTime = from.MachineTime
	to.MachineInstall = from.MachineInstall
	to.MachineNetwork = from.MachineNetwork
	to.MachineSysfs = from.MachineSysfs
	to.MachineSysctls = from.MachineSysctls
	to.MachineKernel = from.MachineKernel
	to.MachineLogging = from.MachineLogging
	to.MachineControlPlane = from.MachineControlPlane
	to.MachineKubelet = from.MachineKubelet
	to.MachineRegistries = from.MachineRegistries
	to.MachinePods = from.MachinePods
	to.MachineSeccompProfiles = from.MachineSeccompProfiles
	to.MachineNodeAnnotations = from.MachineNodeAnnotations
	to.MachineNodeLabels = from.MachineNodeLabels
	to.MachineNodeTaints = from.MachineNodeTaints

	if to, from := to.MachineFeatures, from.MachineFeatures; to != nil && from != nil {
		to.KubernetesTalosAPIAccessConfig = from.KubernetesTalosAPIAccessConfig
		to.KubePrismSupport = from.KubePrismSupport
		to.HostDNSSupport = from.HostDNSSupport
		to.ImageCacheSupport = from.ImageCacheSupport
		to.FeatureNodeAddressSortAlgorithm = from.FeatureNodeAddressSortAlgorithm
	}

	if !reflect.DeepEqual(active, next) {
		return errors.New("this config change can't be applied in immediate mode")
	}

	return nil
}
