package machine

import (
	"slices"

	"github.com/siderolabs/go-procfs/procfs"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/imager/quirks"
	"github.com/siderolabs/talos/pkg/machinery/kernel"
)

// preservedArgs are the kernel arguments that Talos passes from its command line to the installer.
var preservedArgs = []string{
	constants.KernelParamSideroLink, constants.KernelParamEventsSink,
	constants.KernelParamLoggingKernel, constants.KernelParamEquinixMetalEvents,
	constants.KernelParamAuditdDisabled, constants.KernelParamDashboardDisabled,
	constants.KernelParamNetIfnames, constants.KernelParamEnforceModuleSigVerify,
}

// buildCmdline adds arguments to Talos's defaults, with the library that Talos uses for that.
func buildCmdline(extra []string) string {
	cmdline := procfs.NewCmdline("talos.platform=metal console=tty0")
	// AppendAll never returns an error.
	_ = cmdline.AppendAll(kernel.DefaultArgs(quirks.Quirks{}))
	_ = cmdline.AppendAll(
		extra, procfs.WithOverwriteArgs("console", constants.KernelParamPlatform),
		procfs.WithDeleteNegatedArgs(),
	)

	return cmdline.String()
}

// cmdline returns the kernel's command line. A machine boots with GRUB unless it has SecureBoot.
func (t *runningTalos) cmdline() string {
	if t.build.GrubCmdline != "" && !t.build.isSecureBoot() {
		return t.build.GrubCmdline
	}

	schematic, _ := t.lab.options.Factory.Lookup(t.build.Schematic)

	return buildCmdline(schematic.Customization.ExtraKernelArgs)
}

// grubCmdline returns the command line that the installer builds for GRUB, or "" if cfg makes GRUB
// use the image's command line.
func (t *runningTalos) grubCmdline(cfg config.Provider, extra []string) string {
	if cfg == nil || cfg.UnattendedInstallConfig() != nil ||
		cfg.Machine().Install().GrubUseUKICmdline() {
		return ""
	}

	args := slices.Clone(extra)
	running := procfs.NewCmdline(t.cmdline())

	for _, name := range preservedArgs {
		if value := running.Get(name).First(); value != nil {
			args = append(args, name+"="+*value)
		}
	}

	return buildCmdline(args)
}
