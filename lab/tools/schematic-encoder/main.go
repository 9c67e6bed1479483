// Command schematic-encoder reads a JSON list of schematics, and prints each as Image Factory encodes it.
//
// It has the YAML library of Image Factory 1.9. It is outside the workspace, where Talos needs an older one.
package main

import (
	"encoding/json"
	"log"
	"os"

	"go.yaml.in/yaml/v4"
)

// schematic has the fields that take free text, in Image Factory's order.
type schematic struct {
	Overlay struct {
		Image   string
		Name    string
		Options map[string]any `yaml:",omitempty"`
	} `yaml:",omitempty"`
	Customization struct {
		Config     string   `yaml:"embeddedMachineConfiguration,omitempty"`
		KernelArgs []string `yaml:"extraKernelArgs,omitempty"`
		Meta       []struct {
			Key   uint8
			Value string
		} `yaml:",omitempty"`
	}
}

func main() {
	var texts []string
	if err := json.NewDecoder(os.Stdin).Decode(&texts); err != nil {
		log.Fatal(err)
	}

	for i, text := range texts {
		var decoded schematic
		if err := yaml.Unmarshal([]byte(text), &decoded); err != nil {
			log.Fatalf("%q: %v", text, err)
		}

		encoded, err := yaml.Marshal(decoded)
		if err != nil {
			log.Fatalf("%q: %v", text, err)
		}

		texts[i] = string(encoded)
	}

	if err := json.NewEncoder(os.Stdout).Encode(texts); err != nil {
		log.Fatal(err)
	}
}
