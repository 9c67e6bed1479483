package machine

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config"

	"phoebe.dev/lab/machines/controlplane"
)

// As in Talos, the delay before a failed controller's restart grows by half each time.
const (
	firstControllerDelay = 500 * time.Millisecond
	maxControllerDelay   = time.Minute
)

// failingControllers holds the controllers whose last run failed, by name.
type failingControllers struct {
	mutex  sync.Mutex
	byName map[string]failingController
}

type failingController struct {
	failure string
	delay   time.Duration
	retryAt time.Time
}

// logController records one run of a controller for `talosctl logs controller-runtime`. One that
// fails is run again by [runningTalos.retryControllers], until it is logged without failures.
func (t *runningTalos) logController(name string, failures []string) {
	t.controllers.mutex.Lock()
	defer t.controllers.mutex.Unlock()

	t.logControllerRun(name, strings.Join(failures, "\n"), firstControllerDelay)
}

// retryControllers logs another failed run of each failing controller whose delay has passed.
func (t *runningTalos) retryControllers() {
	t.controllers.mutex.Lock()
	defer t.controllers.mutex.Unlock()

	for name, controller := range t.controllers.byName {
		if time.Now().After(controller.retryAt) {
			t.logControllerRun(
				name, controller.failure, min(controller.delay*3/2, maxControllerDelay),
			)
		}
	}
}

// logControllerRun needs t.controllers.mutex. An empty failure stands for a run that succeeds.
func (t *runningTalos) logControllerRun(name, failure string, delay time.Duration) {
	now := time.Now().UTC().Format("2006-01-02T15:04:05.000Z")
	fields := fmt.Sprintf(`"component": "controller-runtime", "controller": %q`, name)
	t.appendLog("controller-runtime", fmt.Sprintf("%s DEBUG controller starting {%s}", now, fields))

	if failure == "" {
		delete(t.controllers.byName, name)

		return
	}

	line := fmt.Sprintf(`controller failed {%s, "error": %q}`, fields, failure)
	t.appendLog("controller-runtime", now+" ERROR "+line)
	t.logKernel("%s", line)

	if t.controllers.byName == nil {
		t.controllers.byName = map[string]failingController{}
	}

	t.controllers.byName[name] = failingController{failure, delay, time.Now().Add(delay)}
}

// renderPodConfigs mimics Talos's RenderConfigsStaticPodController, whose failure shows only in the
// log. [controlplane.ControlPlane.Update] keeps the old pods meanwhile.
func (t *runningTalos) renderPodConfigs(cfg config.Provider) {
	var failures []string
	if err := controlplane.CheckAuditPolicy(cfg); err != nil {
		failures = append(failures, err.Error())
	}

	t.logController("k8s.RenderConfigsStaticPodController", failures)
}

// buildEtcdArguments mimics the ServiceController of Talos 1.15, whose failure shows only in the log.
func (t *runningTalos) buildEtcdArguments(cfg config.Provider) {
	var failures []string
	if err := controlplane.CheckEtcdArguments(cfg); err != nil {
		failures = append(failures, err.Error())
	}

	t.logController("etcd.ServiceController", failures)
}
