// Command kubernetes-plugin is Pulumi's official Kubernetes plugin, for tests without internet
// access. Its own main package embeds generated files that its Go module lacks: the schema, which
// only code generators ask for, and the mapping for conversions from Terraform.
package main

import "github.com/pulumi/pulumi-kubernetes/provider/v4/pkg/provider"

// version is set by the linker to that of the SDK, because the engine rejects an older plugin.
var version string

func main() {
	provider.Serve("kubernetes", version, []byte("{}"), []byte("{}"))
}
