package machine

import (
	"fmt"
	"path"
	"strings"

	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
)

// checkUserFiles fails where Talos's boot task writeUserFiles refuses to create a file.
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

// haltBoot leaves the node with its API only, until it is rebooted.
func (b *boot) haltBoot(cause error) {
	b.bootHalted.Store(true)
	b.log("boot halted: %v", cause)
	b.logf("task writeUserFiles (1/1): writeUserFiles failed, rebooting in 35 minutes. " +
		"You can use talosctl apply-config or talosctl edit mc to fix the issues, error:")
	b.logf("%v", cause)
}
