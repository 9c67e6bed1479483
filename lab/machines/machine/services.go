package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"github.com/siderolabs/talos/pkg/machinery/resources/v1alpha1"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/kubelet"
)

// startServices saves and activates cfg, and starts the control plane, if any, and the kubelet.
func (b *boot) startServices(cfg config.Provider) error {
	b.applying.Lock()
	defer b.applying.Unlock()

	if err := errors.Join(
		b.disk.setConfig(cfg), b.publishPersistentConfig(cfg),
		os.MkdirAll(b.disk.ephemeral(), 0o700),
	); err != nil {
		return err
	}

	if err := checkUserFiles(cfg); err != nil {
		b.haltBoot(err)
	}

	if _, err := b.activateConfig(cfg); err != nil || b.bootHalted.Load() {
		return err
	}

	b.mutex.Lock()
	b.servicesStartedAt = time.Now()
	b.mutex.Unlock()
	b.setStage(runtime.MachineStageBooting)

	if b.isControlPlane() {
		if err := b.startControlPlane(cfg); err != nil {
			return err
		}
	}

	b.startKubelet()

	return nil
}

func (b *boot) startControlPlane(cfg config.Provider) error {
	controlPlane, err := controlplane.New(controlplane.Options{
		Dir:              filepath.Join(b.disk.ephemeral(), "lib"),
		RunDir:           filepath.Join(b.runDir, "controlplane"),
		LogDir:           b.logDir(),
		Hostname:         b.hostname(),
		Address:          b.Address,
		Config:           cfg,
		EnsureKubernetes: b.lab.options.EnsureKubernetes,
		Peers:            b.peers,
		IsEtcdTooOld:     b.isEtcdTooOld,
		ConfigVersion:    b.configVersion,
	})
	if err != nil {
		return fmt.Errorf("control plane: %w", err)
	}

	b.mutex.Lock()
	b.controlPlane = controlPlane
	b.mutex.Unlock()
	b.stopControlPlane = startBackground(controlPlane.Run)

	return nil
}

// components returns the control plane, which is nil on a worker, and the kubelet. Both are nil
// until the services start.
func (b *boot) components() (*controlplane.ControlPlane, *kubelet.Kubelet) {
	b.mutex.Lock()
	defer b.mutex.Unlock()

	return b.controlPlane, b.kubelet
}

func (b *boot) startKubelet() {
	options := kubelet.Options{
		Hostname:       strings.ToLower(b.hostname()),
		Address:        b.Address,
		Config:         b.config(),
		BootID:         b.id,
		TalosVersion:   b.system.Version,
		Arch:           b.Arch,
		LogDir:         b.logDir(),
		NewClient:      b.kubernetesClient,
		IsDeviceLost:   func() bool { return b.bootedWithFault(faultLoseDevice) },
		DaemonSetsFail: func() bool { return b.bootedWithFault(faultDriverFails) },
	}
	if controlPlane, _ := b.components(); controlPlane != nil {
		// Skip etcd, which is listed first and is not a static pod.
		options.StaticPods = func() []controlplane.Status { return controlPlane.Statuses()[1:] }
	}

	nodeKubelet := kubelet.New(options)

	b.mutex.Lock()
	b.kubelet = nodeKubelet
	b.mutex.Unlock()

	stop := startBackground(nodeKubelet.Run)
	if nodeKubelet.CheckFlags() != nil {
		b.stopKubelet = stop

		return
	}

	service := v1alpha1.NewService("kubelet") // talosctl rotate-ca watches it for the restart
	service.TypedSpec().Running, service.TypedSpec().Healthy = true, true

	if _, err := b.publish(service); err != nil {
		b.logKernel("kubelet: %v", err)
	}

	b.stopKubelet = func() {
		stop()

		if err := b.unpublish(service); err != nil {
			b.logKernel("kubelet: %v", err)
		}
	}
}

func (b *boot) stopServices() {
	b.applying.Lock()
	defer b.applying.Unlock()

	b.stopKubelet()

	if controlPlane, _ := b.components(); controlPlane != nil {
		controlPlane.Pause(false) // a suspended process cannot handle SIGTERM
	}

	b.stopControlPlane()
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
func (b *boot) applyLive(cfg config.Provider) error {
	b.applying.Lock()
	defer b.applying.Unlock()

	restartKubelet, err := b.activateConfig(cfg)
	if err != nil {
		return err
	}

	controlPlane, nodeKubelet := b.components()
	if nodeKubelet == nil { // the boot has not reached the services
		return nil
	}

	if controlPlane != nil {
		if err := controlPlane.Update(cfg); err != nil {
			return fmt.Errorf("control plane: %w", err)
		}
	}

	if restartKubelet && !b.isDisconnected {
		b.stopKubelet()
		b.startKubelet()
	} else {
		nodeKubelet.Update(cfg)
	}

	return nil
}
