package controlplane

import (
	"os"
	"testing"

	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/stretchr/testify/require"
)

// The lab restores real clusters' snapshots, and etcd refuses those from a newer minor version.
func TestEtcdVersionMatchesTalos(t *testing.T) {
	module, err := os.ReadFile("../../tools/etcd/go.mod")
	require.NoError(t, err)

	for _, name := range []string{"server", "etcdutl"} {
		require.Regexp(t, "go.etcd.io/etcd/"+name+"/v3 v?"+constants.DefaultEtcdVersion+`\s`,
			string(module), "update lab/tools/etcd to the version that Talos runs")
	}
}
