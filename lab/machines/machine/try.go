package machine

import (
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config"
)

// applyInTryMode activates a config without saving it. After the timeout the node reverts to the
// previously active config, even if that was also applied in try mode.
// The caller holds t.configMutex.
func (t *runningTalos) applyInTryMode(cfg config.Provider, timeout time.Duration) error {
	previous := t.config()
	t.cancelRevert()
	t.logKernel("apply config request: mode try")
	t.logLab("config applied, mode %s", modeTry)

	var timer *time.Timer

	timer = time.AfterFunc(timeout, func() {
		t.configMutex.Lock()
		defer t.configMutex.Unlock()

		if t.revertTimer != timer || t.isInMaintenanceOrStopping() {
			return
		}

		t.logKernel("rolling back the configuration")

		if err := t.applyLive(previous); err != nil {
			t.logKernel("config rollback failed %s", err)
		}
	})
	t.revertTimer = timer

	return t.applyLive(cfg)
}

// cancelRevert cancels try mode's pending revert. The caller holds t.configMutex.
func (t *runningTalos) cancelRevert() {
	if t.revertTimer != nil {
		t.revertTimer.Stop()
		t.revertTimer = nil
	}
}
