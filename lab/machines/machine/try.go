package machine

import (
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config"
)

// try activates a config without persisting it. After the timeout the node reverts to the config
// that was active before, even if that one was only tried too. The caller holds b.configuring.
func (b *boot) try(cfg config.Provider, timeout time.Duration) error {
	previous := b.config()
	b.cancelRevert()
	b.logKernel("apply config request: mode try")
	b.logLab("config applied, mode %s", modeTry)

	var timer *time.Timer

	timer = time.AfterFunc(timeout, func() {
		b.configuring.Lock()
		defer b.configuring.Unlock()

		if b.revertTimer != timer || b.isOutOfService() {
			return
		}

		b.logKernel("rolling back the configuration")

		if err := b.applyLive(previous); err != nil {
			b.logKernel("config rollback failed %s", err)
		}
	})
	b.revertTimer = timer

	return b.applyLive(cfg)
}

// cancelRevert keeps a tried config active. The caller holds b.configuring.
func (b *boot) cancelRevert() {
	if b.revertTimer != nil {
		b.revertTimer.Stop()
		b.revertTimer = nil
	}
}
