// Command upstream answers questions about Talos's Go code, for tests/e2e/talos-source.test.ts. It
// reads a JSON list of strings, and prints a JSON list with one answer for each.
//
//	upstream fields  lists the YAML fields in the spec of each resource type
package main

import (
	"cmp"
	"encoding"
	"encoding/json"
	"log"
	"os"
	"reflect"
	"strings"

	cosi "github.com/cosi-project/runtime/api/v1alpha1"
	"github.com/cosi-project/runtime/pkg/resource/protobuf"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/block"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/cluster"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/hardware"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/network"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	_ "github.com/siderolabs/talos/pkg/machinery/resources/v1alpha1"
	corev1 "k8s.io/api/core/v1"
)

// field describes a field of a spec. Type is the name of its type in JSON Schema.
type field struct {
	Type      string `json:"type"`
	OmitEmpty bool   `json:"omitEmpty"`
}

// kubernetesSpecs are the specs that Talos keeps as untyped maps.
var kubernetesSpecs = map[string]any{
	k8s.StaticPodType:       corev1.Pod{},
	k8s.StaticPodStatusType: corev1.PodStatus{},
}

func fieldsOf(resourceType string) (any, error) {
	fields := map[string]field{}

	if spec, ok := kubernetesSpecs[resourceType]; ok {
		addFields(fields, "", reflect.TypeOf(spec), "json")

		return fields, nil
	}

	empty, err := protobuf.Unmarshal(&cosi.Resource{
		Metadata: &cosi.Metadata{Type: resourceType, Version: "1", Phase: "running"},
		Spec:     &cosi.Spec{},
	})
	if err != nil {
		return nil, err
	}

	// An unknown type keeps its generic spec, which has no YAML fields.
	typed, err := protobuf.UnmarshalResource(empty)
	if err != nil {
		return nil, err
	}

	addFields(fields, "", reflect.TypeOf(typed.Spec()), "yaml")

	return fields, nil
}

// addFields adds the fields below a type by their paths, which pass through lists.
func addFields(fields map[string]field, prefix string, parent reflect.Type, tag string) {
	for parent.Kind() == reflect.Pointer || parent.Kind() == reflect.Slice {
		parent = parent.Elem()
	}

	if parent.Kind() != reflect.Struct {
		return
	}

	for member := range parent.Fields() {
		name, options, _ := strings.Cut(member.Tag.Get(tag), ",")
		if name != "" {
			fields[prefix+name] = field{typeOf(member.Type), strings.Contains(options, "omitempty")}
			addFields(fields, prefix+name+".", member.Type, tag)
		}
	}
}

func typeOf(goType reflect.Type) string {
	if goType.Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		return "string"
	}

	if goType.Kind() == reflect.Pointer {
		return typeOf(goType.Elem())
	}

	types := map[reflect.Kind]string{
		reflect.String: "string", reflect.Bool: "boolean", reflect.Slice: "array",
		reflect.Struct: "object", reflect.Map: "object",
	}

	return cmp.Or(types[goType.Kind()], "number")
}

func main() {
	commands := map[string]func(string) (any, error){"fields": fieldsOf}

	var questions []string
	if err := json.NewDecoder(os.Stdin).Decode(&questions); err != nil {
		log.Fatal(err)
	}

	answers := make([]any, len(questions))

	for i, question := range questions {
		answer, err := commands[os.Args[1]](question)
		if err != nil {
			log.Fatalf("%q: %v", question, err)
		}

		answers[i] = answer
	}

	if err := json.NewEncoder(os.Stdout).Encode(answers); err != nil {
		log.Fatal(err)
	}
}
