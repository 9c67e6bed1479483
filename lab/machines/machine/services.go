package machine

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/api/common"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"github.com/siderolabs/talos/pkg/machinery/resources/v1alpha1"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/kubelet"
)

// startServices saves and activates cfg, and starts the control plane, if any, and the kubelet.
func (t *runningTalos) startServices(cfg config.Provider) error {
	t.servicesMutex.Lock()
	defer t.servicesMutex.Unlock()

	if err := errors.Join(t.disk.setConfig(cfg), t.disk.createStandardDirectories()); err != nil {
		return err
	}

	if err := checkUserFiles(cfg); err != nil {
		t.haltBoot(err)
	}

	if _, err := t.activateConfig(cfg); err != nil || t.bootHalted.Load() {
		return err
	}

	t.mutex.Lock()
	t.servicesStartedAt = time.Now()
	t.mutex.Unlock()
	t.setStage(runtime.MachineStageBooting)

	if diagnostic := addressOverlap(cfg, t.Address); diagnostic != nil {
		_, err := t.publish(diagnostic)

		return err
	}

	if t.isControlPlane() {
		if err := t.startControlPlane(cfg); err != nil {
			return err
		}
	}

	hasNodeIP, err := t.selectNodeIP(cfg)
	if t.awaitsNodeIP = !hasNodeIP; hasNodeIP {
		t.startKubelet()
	}

	return err
}

func (t *runningTalos) startControlPlane(cfg config.Provider) error {
	controlPlane, err := controlplane.New(controlplane.Options{
		Dir:              filepath.Join(t.disk.ephemeral(), "lib"),
		RunDir:           filepath.Join(t.runDir, "controlplane"),
		LogDir:           t.logDir(),
		Hostname:         t.hostname(),
		Address:          t.Address,
		Config:           cfg,
		EnsureKubernetes: t.lab.options.EnsureKubernetes,
		Peers:            t.peers,
		IsEtcdTooOld:     t.isEtcdTooOld,
		ConfigVersion:    t.configVersion,

		ReportsMembership: t.talosAtLeast("v1.15"),
		MembershipChanged: func() {
			if err := t.syncServices(); err != nil {
				t.logLab("updating the status: %v", err)
			}
		},
		PullImage: func(ctx context.Context, image string) error {
			return t.pull(ctx, common.ContainerdNamespace_NS_SYSTEM, image)
		},
	})
	if err != nil {
		return fmt.Errorf("control plane: %w", err)
	}

	t.mutex.Lock()
	t.controlPlane = controlPlane
	t.mutex.Unlock()
	t.stopControlPlane = startBackground(controlPlane.Run)

	return nil
}

// controlPlaneAndKubelet returns nil for both until the services start. A worker's control plane
// is always nil.
func (t *runningTalos) controlPlaneAndKubelet() (*controlplane.ControlPlane, *kubelet.Kubelet) {
	t.mutex.Lock()
	defer t.mutex.Unlock()

	return t.controlPlane, t.kubelet
}

func (t *runningTalos) startKubelet() {
	options := kubelet.Options{
		Hostname:       strings.ToLower(t.hostname()),
		Address:        t.Address,
		Config:         t.config(),
		BootID:         t.bootID,
		TalosVersion:   t.build.Version,
		Arch:           t.Arch,
		LogDir:         t.logDir(),
		CertificateDir: filepath.Join(t.disk.ephemeral(), "lib/kubelet/pki"),
		NewClient:      t.kubernetesClient,
		IsDeviceLost:   func() bool { return t.bootedWithFault(faultLoseDevice) },
		DaemonSetsFail: func() bool { return t.bootedWithFault(faultDaemonSetsFail) },
		CreateSandbox:  t.createSandbox,
		ReachRegistry:  t.reachRegistry,
		WriteFile:      t.writeFile,
		Lifetime:       time.Duration(t.nextKubeletLifetime.Swap(0)),
	}
	image := options.Config.K8sKubeletConfig().Image()
	options.PullImage = func(ctx context.Context) error {
		return t.pull(ctx, common.ContainerdNamespace_NS_SYSTEM, image)
	}

	if controlPlane, _ := t.controlPlaneAndKubelet(); controlPlane != nil {
		options.StaticPods = controlPlane.StaticPodStatuses
	}

	nodeKubelet := kubelet.New(options)

	t.mutex.Lock()
	t.kubelet = nodeKubelet
	t.mutex.Unlock()

	service := v1alpha1.NewService("kubelet") // talosctl rotate-ca watches it for the restart
	service.TypedSpec().Running, service.TypedSpec().Healthy = true, true

	if nodeKubelet.CheckFlags() == nil {
		if _, err := t.publish(service); err != nil {
			t.logKernel("kubelet: %v", err)
		}
	}

	t.stopKubelet = startBackground(func(ctx context.Context) {
		nodeKubelet.Run(ctx, func() {
			if err := t.unpublish(service); err != nil {
				t.logKernel("kubelet: %v", err)
			}
		})
	})
}

func (t *runningTalos) stopServices() {
	t.servicesMutex.Lock()
	defer t.servicesMutex.Unlock()

	t.stopKubelet()

	if controlPlane, _ := t.controlPlaneAndKubelet(); controlPlane != nil {
		controlPlane.Pause(false) // a suspended process cannot handle SIGTERM
	}

	t.stopControlPlane()
}

// startBackground calls run in a goroutine. stop cancels it and waits for it to return.
func startBackground(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})

	go func() {
		defer close(done)

		run(ctx)
	}()

	return func() {
		cancel()
		<-done
	}
}

// applyLive activates a machine config without a reboot.
func (t *runningTalos) applyLive(cfg config.Provider) error {
	t.servicesMutex.Lock()
	defer t.servicesMutex.Unlock()

	restartKubelet, err := t.activateConfig(cfg)
	if err != nil {
		return err
	}

	controlPlane, nodeKubelet := t.controlPlaneAndKubelet()
	if nodeKubelet == nil && !t.awaitsNodeIP { // the boot has not reached the services
		return nil
	}

	if controlPlane != nil {
		if err := controlPlane.Update(cfg); err != nil {
			return fmt.Errorf("control plane: %w", err)
		}
	}

	hasNodeIP, err := t.selectNodeIP(cfg)
	if err != nil {
		return err
	}

	if t.awaitsNodeIP {
		if t.awaitsNodeIP = !hasNodeIP; hasNodeIP {
			t.startKubelet()
		}
	} else if restartKubelet && !t.isDisconnected {
		t.stopKubelet()

		// `talosctl rotate-ca` expects the API server to accept a new CA once the kubelet is back.
		// A real one has reloaded its CA file by then, whereas the lab's has to restart.
		if controlPlane != nil {
			controlPlane.AwaitOutdatedPods()
		}

		t.startKubelet()
	} else {
		nodeKubelet.Update(cfg)
	}

	return nil
}
