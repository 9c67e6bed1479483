package kubelet

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNameResolvesOnlyInAZoneOfTheKubernetesPlugin(t *testing.T) {
	const name = "kubernetes.default.svc.cluster.local"

	for corefile, resolves := range map[string]bool{
		".:53 { kubernetes cluster.local }":                            true,
		".:53 {\n ready\n kubernetes ip6.arpa cluster.local. {\n }\n}": true,
		"cluster.local:53 {\n kubernetes\n}":                           true,
		".:53 {\n kubernetes cluster.locl ip6.arpa {\n }\n}":           false,
		".:53 {\n kubernetes local\n}":                                 false,
		".:53 {\n # kubernetes cluster.local\n}":                       false,
	} {
		require.Equal(t, resolves, servesName(corefile, name), corefile)
	}
}
