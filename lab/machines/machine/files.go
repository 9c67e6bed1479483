package machine

import (
	"fmt"
	"path"
	"strings"

	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
)

// checkUserFiles fails if Talos's writeUserFiles boot task would refuse a machine.files entry.
func checkUserFiles(cfg config.Provider) error {
	files, err := cfg.Machine().Files()

	for _, file := range files {
		allowed := strings.HasPrefix(strings.TrimLeft(file.Path(), "/"), "var/") ||
			path.Dir(file.Path()) == constants.ManifestsDirectory ||
			file.Path() == path.Join("/etc", constants.CRICustomizationConfigPart)
		if file.Op() == "create" && !allowed {
			return fmt.Errorf("create operation not allowed outside of /var: %q", file.Path())
		}
	}

	return err
}

// haltBoot simulates a failed writeUserFiles task: only the Talos API runs until the next reboot.
func (t *runningTalos) haltBoot(cause error) {
	t.bootHalted.Store(true)
	t.logLab("boot halted: %v", cause)
	t.logKernel("task writeUserFiles (1/1): writeUserFiles failed, rebooting in 35 minutes. " +
		"You can use talosctl apply-config or talosctl edit mc to fix the issues, error:")
	t.logKernel("%v", cause)
}
