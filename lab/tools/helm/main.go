// Command helm installs or upgrades one release for the lab's stand-in Kubernetes plugin. It reads
// the request as JSON from standard input, and a kubeconfig from file descriptor 3.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"time"

	"helm.sh/helm/v3/pkg/action"
	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/kube"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/rest"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

type request struct {
	Name, Namespace string
	Chart           string // the path of a chart archive or folder
	Values          map[string]any
	Timeout         int  // in seconds; 0 means Helm's default of five minutes
	Update          bool // upgrade an existing release instead of installing one
	ResetValues     bool // without it, an upgrade with no values reuses the previous ones
	SkipAwait       bool // return without waiting for the workloads
}

func run() error {
	var release request
	if err := json.NewDecoder(os.Stdin).Decode(&release); err != nil {
		return err
	}

	chart, err := loader.Load(release.Chart)
	if err != nil {
		return err
	}

	configuration, err := connect(release.Namespace)
	if err != nil {
		return err
	}

	timeout := time.Duration(release.Timeout) * time.Second
	if timeout == 0 {
		timeout = 5 * time.Minute
	}

	if release.Update {
		upgrade := action.NewUpgrade(configuration)
		upgrade.Namespace, upgrade.Wait, upgrade.Timeout = release.Namespace, !release.SkipAwait, timeout
		upgrade.ResetValues = release.ResetValues
		_, err = upgrade.Run(release.Name, chart, release.Values)

		return err
	}

	install := action.NewInstall(configuration)
	install.ReleaseName = release.Name
	install.Namespace = release.Namespace
	install.Wait = !release.SkipAwait
	install.Timeout = timeout
	_, err = install.Run(chart, release.Values)

	return err
}

func connect(namespace string) (*action.Configuration, error) {
	// Use the official plugin's field manager, which identifies the objects that Pulumi installed.
	kube.ManagedFieldsManager = "pulumi-resource-kubernetes"
	cluster := genericclioptions.NewConfigFlags(true).
		WithWrapConfigFn(func(config *rest.Config) *rest.Config {
			config.UserAgent, config.QPS, config.Burst = kube.ManagedFieldsManager, 50, 120

			return config
		})
	cluster.Namespace, cluster.KubeConfig = &namespace, new("/dev/fd/3")
	configuration := &action.Configuration{}

	return configuration, configuration.Init(cluster, namespace, "secret", func(string, ...any) {})
}
