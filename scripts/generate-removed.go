// Prints the feature gate values and component flags that Kubernetes accepts, one per line.
// generate-removed.ts runs it in the Go module of each Kubernetes version.
package main

import (
	"fmt"

	"github.com/spf13/pflag"
	"k8s.io/apiserver/pkg/util/feature"
	logs "k8s.io/component-base/logs/api/v1"
	metrics "k8s.io/component-base/metrics/features"
	apiserver "k8s.io/kubernetes/cmd/kube-apiserver/app/options"
	manager "k8s.io/kubernetes/cmd/kube-controller-manager/app/options"
	scheduler "k8s.io/kubernetes/cmd/kube-scheduler/app/options"
	kubelet "k8s.io/kubernetes/cmd/kubelet/app/options"
)

func main() {
	gates := feature.DefaultMutableFeatureGate
	panicOnError(logs.AddFeatureGates(gates))
	panicOnError(metrics.AddFeatureGates(gates))

	for gate, spec := range gates.GetAll() {
		fmt.Printf("%s=%t\n", gate, spec.Default)

		if !spec.LockToDefault {
			fmt.Printf("%s=%t\n", gate, !spec.Default)
		}
	}

	managerOptions, err := manager.NewKubeControllerManagerOptions()
	panicOnError(err)

	kubeletConfig, err := kubelet.NewKubeletConfiguration()
	panicOnError(err)

	kubeletFlags := pflag.NewFlagSet("", pflag.ContinueOnError)
	kubelet.NewKubeletFlags().AddFlags(kubeletFlags)
	kubelet.AddKubeletConfigFlags(kubeletFlags, kubeletConfig)
	kubelet.AddGlobalFlags(kubeletFlags)

	apiserverFlags := apiserver.NewServerRunOptions().Flags()
	managerFlags := managerOptions.Flags(nil, nil, nil)

	for component, sets := range map[string]map[string]*pflag.FlagSet{
		"kube-apiserver":          apiserverFlags.FlagSets,
		"kube-controller-manager": managerFlags.FlagSets,
		"kube-scheduler":          scheduler.NewOptions().Flags.FlagSets,
		"kubelet":                 {"": kubeletFlags},
	} {
		for _, set := range sets {
			set.VisitAll(func(flag *pflag.Flag) { fmt.Printf("%s --%s\n", component, flag.Name) })
		}
	}
}

func panicOnError(err error) {
	if err != nil {
		panic(err)
	}
}
