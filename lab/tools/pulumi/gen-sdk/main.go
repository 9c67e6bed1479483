// Command gen-sdk reads a Pulumi package schema from standard input and prints its TypeScript SDK
// as a JSON object of file contents by path. Unlike `pulumi package gen-sdk`, it works offline,
// because it needs no language host.
package main

import (
	"encoding/json"
	"log"
	"os"
	"strings"

	"github.com/pulumi/pulumi/pkg/v3/codegen/nodejs"
	"github.com/pulumi/pulumi/pkg/v3/codegen/schema"
)

func main() {
	var spec schema.PackageSpec
	exitOnError(json.NewDecoder(os.Stdin).Decode(&spec))

	loader := schema.NewPluginLoader(nil)
	pkg, err := schema.ImportSpec(
		spec, map[string]schema.Language{"nodejs": nodejs.Importer}, loader,
		schema.ValidationOptions{},
	)
	exitOnError(err)

	files, err := nodejs.GeneratePackage("generate-sdk", pkg, nil, nil, false, loader)
	exitOnError(err)

	sources := map[string]string{}

	for path, text := range files {
		if strings.HasSuffix(path, ".ts") || path == "package.json" {
			sources[path] = string(text)
		}
	}

	exitOnError(json.NewEncoder(os.Stdout).Encode(sources))
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
