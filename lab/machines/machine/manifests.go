package machine

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"text/template"
	"time"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/cosi-project/runtime/pkg/safe"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"go.yaml.in/yaml/v4"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"phoebe.dev/lab/machines/controlplane"
)

//go:embed manifests.yaml
var manifestsFile string

var manifestTemplates = template.Must(template.New("").Parse(manifestsFile))

// renderManifest executes one of the templates in manifests.yaml.
func renderManifest(name string, values map[string]any) string {
	var text strings.Builder
	if err := manifestTemplates.ExecuteTemplate(&text, name, values); err != nil {
		panic(err) // only a bug in the embedded templates can cause this
	}

	return text.String()
}

// bootstrapManifests returns the YAML of the manifests that cfg enables, by Talos's manifest ID.
func bootstrapManifests(cfg config.Provider) map[string]string {
	texts := map[string]string{}
	network := cfg.K8sNetworkConfig()

	if flannel := cfg.K8sFlannelCNIConfig(); flannel != nil {
		texts["05-flannel"] = renderManifest("daemonset", map[string]any{
			"Name":  "kube-flannel",
			"User":  "flannel",
			"Role":  "flannel",
			"Image": "ghcr.io/siderolabs/flannel:" + constants.FlannelVersion,
			"Volumes": "{name: cni, hostPath: {path: /etc/cni/net.d}}, " +
				"{name: flannel-cfg, configMap: {name: kube-flannel-cfg}}",
		}) + "---" +
			renderManifest("flannel", map[string]any{
				"Network": network.PodCIDRs()[0], "Backend": flannel.BackendType(),
			})
	}

	if proxy := cfg.K8sProxyConfig(); proxy != nil && proxy.Enabled() {
		texts["10-kube-proxy"] = renderManifest("daemonset", map[string]any{
			"Name":  "kube-proxy",
			"User":  "kube-proxy",
			"Role":  "system:node-proxier",
			"Image": proxy.Image(),
		})
	}

	if dns := cfg.K8sCoreDNSConfig(); dns != nil && dns.Enabled() {
		values := map[string]any{
			"Domain":  network.DNSDomain(),
			"Image":   dns.Image(),
			"Address": k8s.DNSServiceAddrs(network.ServiceCIDRs())[0],
		}
		for _, name := range []string{"11-core-dns", "11-core-dns-svc"} {
			texts[name] = renderManifest(name, values)
		}
	}

	if cfg.K8sTalosAPIAccessConfig() != nil {
		texts["13-talos-service-account-crd"] = renderManifest("13-talos-service-account-crd", nil)
	}

	for _, inline := range cfg.K8sInlineManifestConfigs() {
		texts["99-"+inline.Name()] = inline.Contents()
	}

	return texts
}

// publishManifests publishes the bootstrap manifests for `talosctl get manifests`.
func (t *runningTalos) publishManifests(cfg config.Provider) error {
	var all []resource.Resource

	for id, text := range bootstrapManifests(cfg) {
		manifest := k8s.NewManifest(k8s.ControlPlaneNamespaceName, id)

		for decoder := yaml.NewDecoder(strings.NewReader(text)); ; {
			var object map[string]any
			if err := decoder.Decode(&object); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				t.logKernel("manifest %s cannot be read: %v", id, err)

				break
			}

			if len(object) > 0 {
				manifest.TypedSpec().Items = append(manifest.TypedSpec().Items, k8s.SingleManifest{
					Object: object,
				})
			}
		}

		all = append(all, manifest)
	}

	return t.replaceResources(k8s.NewManifest(k8s.ControlPlaneNamespaceName, "").Metadata(), all)
}

// runManifestLoop applies the manifests once the API server is healthy, and whenever they change.
func (t *runningTalos) runManifestLoop(ctx context.Context) {
	var applied, lastError string

	for controlplane.Sleep(ctx, time.Second) {
		manifests, err := safe.StateListAll[*k8s.Manifest](ctx, t.state)
		wanted := fmt.Sprint(safe.ToSlice(manifests, func(m *k8s.Manifest) string {
			return m.Metadata().String()
		}))

		if err != nil || manifests.Len() == 0 || wanted == applied || !t.servesKubernetes() {
			continue
		}

		client, err := t.kubernetesClient(controlplane.Admin)
		if err == nil {
			err = applyManifests(ctx, client, manifests)
			client.Close()
		}

		if err == nil {
			applied = wanted
		} else if err.Error() != lastError {
			lastError = err.Error()
			t.logKernel("error applying manifests: %v", err)
		}
	}
}

// applyManifests creates the objects that are not yet in Talos's inventory ConfigMap. Like Talos,
// it neither updates existing objects nor recreates deleted ones.
func applyManifests(
	ctx context.Context, client *controlplane.Client, manifests safe.List[*k8s.Manifest],
) error {
	collection := "/api/v1/namespaces/" + constants.KubernetesInventoryNamespace + "/configmaps"
	path := collection + "/" + constants.KubernetesBootstrapManifestsInventoryName
	inventory := corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: constants.KubernetesBootstrapManifestsInventoryName},
	}

	err := client.Do(ctx, "GET", path, nil, &inventory)
	if controlplane.HasStatusCode(err, http.StatusNotFound) {
		err = client.Do(ctx, "POST", collection, inventory, nil)
	}

	if err != nil {
		return err
	}

	if inventory.Data == nil {
		inventory.Data = map[string]string{}
	}

	var failures []error

	for manifest := range manifests.All() {
		for _, item := range manifest.TypedSpec().Items {
			failures = append(failures, createObject(ctx, client, item.Object, inventory.Data))
		}
	}

	return errors.Join(
		append(
			failures, client.Do(ctx, "PATCH", path, map[string]any{"data": inventory.Data}, nil),
		)...,
	)
}

// createObject creates an object unless it exists or is in the inventory, and adds it to the
// inventory. It fails if the object's namespace or CRD does not exist yet, so callers retry.
func createObject(
	ctx context.Context,
	client *controlplane.Client,
	object map[string]any,
	inventory map[string]string,
) error {
	metadata, _ := object["metadata"].(map[string]any)

	path, key, err := locateObject(ctx, client, object)
	if err != nil {
		return fmt.Errorf("%v %v: %w", object["kind"], metadata["name"], err)
	}

	if _, isListed := inventory[key]; isListed {
		return nil
	}

	err = client.Do(ctx, "GET", path, nil, nil)
	if controlplane.HasStatusCode(err, http.StatusNotFound) {
		path += "?fieldManager=" + constants.KubernetesFieldManagerName
		err = client.Do(ctx, "PATCH", path, withInventoryAnnotation(object), nil)
	}

	if err != nil {
		return fmt.Errorf("%v %v: %w", object["kind"], metadata["name"], err)
	}

	inventory[key] = ""

	return nil
}

// locateObject uses API discovery to find an object's URL path and its key in the inventory.
func locateObject(
	ctx context.Context, client *controlplane.Client, object map[string]any,
) (path, key string, err error) {
	apiVersion, kind := fmt.Sprint(object["apiVersion"]), fmt.Sprint(object["kind"])
	metadata, _ := object["metadata"].(map[string]any)
	name := fmt.Sprint(metadata["name"])

	path = "/apis/" + apiVersion
	group, _, isGrouped := strings.Cut(apiVersion, "/")
	if !isGrouped {
		group, path = "", "/api/"+apiVersion
	}

	var discovery metav1.APIResourceList
	if err := client.Do(ctx, "GET", path, nil, &discovery); err != nil {
		return "", "", err
	}

	index := slices.IndexFunc(discovery.APIResources, func(r metav1.APIResource) bool {
		return r.Kind == kind && !strings.Contains(r.Name, "/")
	})
	if index < 0 {
		return "", "", fmt.Errorf("%s has no such kind yet", apiVersion)
	}

	namespace := ""
	if discovery.APIResources[index].Namespaced {
		if namespace = metav1.NamespaceDefault; metadata["namespace"] != nil {
			namespace = fmt.Sprint(metadata["namespace"])
		}

		path += "/namespaces/" + namespace
	}

	// Use the same key format as `talosctl upgrade-k8s`. It replaces colons, which RBAC names may
	// contain but ConfigMap keys may not.
	key = strings.Join([]string{namespace, strings.ReplaceAll(name, ":", "__"), group, kind}, "_")

	return path + "/" + discovery.APIResources[index].Name + "/" + name, key, nil
}

// withInventoryAnnotation returns a copy of an object that is marked as owned by Talos.
func withInventoryAnnotation(object map[string]any) map[string]any {
	metadata, _ := object["metadata"].(map[string]any)
	declared, _ := metadata["annotations"].(map[string]any)
	annotations := map[string]any{
		"config.k8s.io/owning-inventory": constants.KubernetesBootstrapManifestsInventoryName,
	}
	maps.Copy(annotations, declared)

	metadata = maps.Clone(metadata)
	metadata["annotations"] = annotations
	object = maps.Clone(object)
	object["metadata"] = metadata

	return object
}
