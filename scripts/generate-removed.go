// Prints the feature gate values, component flags, admission plugins and API versions that
// Kubernetes accepts, one per line.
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
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	_ "k8s.io/kubernetes/pkg/controlplane" // Registers the API versions.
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

	apiserverOptions := apiserver.NewServerRunOptions()

	for _, plugin := range apiserverOptions.Admission.GenericAdmission.Plugins.Registered() {
		fmt.Println("the admission plugin", plugin)
	}

	// --runtime-config accepts every registered version, including those that are no longer served.
	for _, version := range legacyscheme.Scheme.PrioritizedVersionsAllGroups() {
		fmt.Println("the API version", version)
	}

	apiserverFlags := apiserverOptions.Flags()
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
