package controlplane

import (
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	"go.yaml.in/yaml/v4"
)

// renderAPIServer follows Talos, but configures no auditing, aggregation or kubelet credentials.
func (c *ControlPlane) renderAPIServer(cfg config.Config, dir string) (*renderedPod, error) {
	server, account := cfg.K8sAPIServerConfig(), cfg.K8sServiceAccountConfig()

	admission, err := yaml.Marshal(admissionConfig(cfg))
	if err != nil {
		return nil, err
	}

	encryption, err := yaml.Marshal(encryptionConfig(cfg))
	if err != nil {
		return nil, err
	}

	args := c.apiServerArguments(cfg, dir)
	args.merge(server.ExtraArgs(), c.Address)
	args["kubelet-preferred-address-types"] = []string{"InternalIP"} // no hostname resolves here

	kubernetesCA, etcdCA := cfg.K8sAPIServerCAConfig().IssuingCA(), cfg.Cluster().Etcd().CA()
	user := User{Name: "kube-apiserver"}

	return c.withCommandAndAnnotations(&renderedPod{
		Pod: Pod{Name: "kube-apiserver", Image: server.Image()},
		env: environment(server.Env()),
		files: map[string]string{
			"admission.yaml":      string(admission),
			"encryption.yaml":     string(encryption),
			"ca.crt":              string(acceptedCAs(cfg)),
			"etcd-ca.crt":         string(EtcdCAs(cfg)),
			"service-account.pub": publicKeys(account),
			"service-account.key": string(account.IssuingKey().Key),
		},
		certificates: map[string]certificateSpec{
			"server":      {ca: kubernetesCA, user: user, names: c.apiServerSANs(cfg)},
			"etcd-client": {ca: etcdCA, user: user},
			"probe":       {ca: kubernetesCA, user: Admin},
		},
	}, args), nil
}

func (c *ControlPlane) apiServerArguments(cfg config.Config, dir string) arguments {
	// No containers run in the lab, so every webhook would be unreachable.
	const webhookPlugins = "MutatingAdmissionWebhook,ValidatingAdmissionWebhook"

	server, account := cfg.K8sAPIServerConfig(), cfg.K8sServiceAccountConfig()
	issuers := append([]string{account.IssuerURL()}, account.AcceptedIssuers()...)
	file := func(name string) []string { return []string{filepath.Join(dir, name)} }

	return arguments{
		"admission-control-config-file":    file("admission.yaml"),
		"advertise-address":                {c.Address.String()},
		"allow-privileged":                 {"true"},
		"anonymous-auth":                   {"false"},
		"api-audiences":                    {strings.Join(account.APIAudiences(), ",")},
		"authorization-mode":               {"Node,RBAC"},
		"bind-address":                     {c.Address.String()},
		"client-ca-file":                   file("ca.crt"),
		"disable-admission-plugins":        {webhookPlugins},
		"enable-admission-plugins":         {"NodeRestriction"},
		"encryption-provider-config":       file("encryption.yaml"),
		"endpoint-reconciler-type":         {"none"}, // Endpoints reject loopback addresses
		"etcd-cafile":                      file("etcd-ca.crt"),
		"etcd-certfile":                    file("etcd-client.crt"),
		"etcd-keyfile":                     file("etcd-client.key"),
		"etcd-servers":                     {etcdClientURL(c.Address)},
		"secure-port":                      {strconv.Itoa(server.APIPort())},
		"service-account-issuer":           issuers,
		"service-account-key-file":         file("service-account.pub"),
		"service-account-signing-key-file": file("service-account.key"),
		"service-cluster-ip-range":         {joinCIDRs(cfg.K8sNetworkConfig().ServiceCIDRs())},
		"tls-cert-file":                    file("server.crt"),
		"tls-private-key-file":             file("server.key"),
	}
}

// configurablePlugins are the admission plugins whose settings name no file. A webhook's name a
// kubeconfig, which can run a command.
var configurablePlugins = []string{
	"EventRateLimit", "PodNodeSelector", "PodSecurity", "PodTolerationRestriction", "ResourceQuota",
}

func admissionConfig(cfg config.Config) map[string]any {
	plugins := []any{}
	for _, plugin := range cfg.K8sAdmissionControlPluginConfigs() {
		if !slices.Contains(configurablePlugins, plugin.Name()) {
			continue
		}

		plugins = append(plugins, map[string]any{
			"name": plugin.Name(), "configuration": plugin.Configuration(),
		})
	}

	return map[string]any{
		"apiVersion": "apiserver.config.k8s.io/v1",
		"kind":       "AdmissionConfiguration",
		"plugins":    plugins,
	}
}

// apiServerSANs returns the certificate's names: a real node's, plus their loopback equivalents.
func (c *ControlPlane) apiServerSANs(cfg config.Config) []string {
	names := append(
		[]string{
			cfg.K8sClusterConfig().ClusterEndpoint().Hostname(), c.Hostname, c.Address.String(),
		},
		cfg.K8sAPIServerConfig().CertSANs()...,
	)
	for _, name := range names {
		if address, err := netip.ParseAddr(name); err == nil {
			names = append(names, ToLoopback(address).String())
		}
	}

	for _, services := range cfg.K8sNetworkConfig().ServiceCIDRs() {
		names = append(names, services.Masked().Addr().Next().String())
	}

	return append(names, "127.0.0.1", "localhost", "kubernetes", "kubernetes.default",
		"kubernetes.default.svc",
		"kubernetes.default.svc."+cfg.K8sNetworkConfig().DNSDomain())
}

// encryptionConfig uses Talos's key names, because encrypted data in etcd refers to keys by name.
func encryptionConfig(cfg config.Config) map[string]any {
	if declared := cfg.K8sEtcdEncryptionConfig(); declared != nil {
		content := maps.Clone(declared.EtcdEncryptionConfig())
		content["apiVersion"] = "apiserver.config.k8s.io/v1"
		content["kind"] = "EncryptionConfiguration"

		return content
	}

	providers := []any{}
	add := func(kind, name, secret string) {
		if secret != "" {
			providers = append(providers, map[string]any{
				kind: map[string]any{"keys": []any{map[string]any{"name": name, "secret": secret}}},
			})
		}
	}
	add("secretbox", "key2", cfg.Cluster().SecretboxEncryptionSecret())
	add("aescbc", "key1", cfg.Cluster().AESCBCEncryptionSecret())

	return map[string]any{
		"apiVersion": "v1", "kind": "EncryptionConfig",
		"resources": []any{map[string]any{
			"resources": []any{"secrets"},
			"providers": append(providers, map[string]any{"identity": map[string]any{}}),
		}},
	}
}

func (c *ControlPlane) renderControllerManager(
	cfg config.Config, dir string,
) (*renderedPod, error) {
	manager := cfg.K8sControllerManagerConfig()
	if !manager.Enabled() {
		return nil, nil // a disabled component has no pod
	}

	args := arguments{
		"allocate-node-cidrs":              {"true"},
		"cluster-cidr":                     {joinCIDRs(cfg.K8sNetworkConfig().PodCIDRs())},
		"configure-cloud-routes":           {"false"},
		"kube-api-burst":                   {"400"}, // the default delays startup by 5 s
		"kube-api-qps":                     {"200"},
		"node-monitor-grace-period":        {"12s"}, // 50 s in a real cluster
		"node-monitor-period":              {"1s"},
		"root-ca-file":                     {filepath.Join(dir, "ca.crt")},
		"service-account-private-key-file": {filepath.Join(dir, "service-account.key")},
		"service-cluster-ip-range":         {joinCIDRs(cfg.K8sNetworkConfig().ServiceCIDRs())},
		"use-service-account-credentials":  {"true"},
	}
	files, certificates := c.addClientSettings(cfg, dir, "system:kube-controller-manager", args)
	files["service-account.key"] = string(cfg.K8sServiceAccountConfig().IssuingKey().Key)

	args.merge(manager.ExtraArgs(), c.Address)

	return c.withCommandAndAnnotations(&renderedPod{
		Pod:          Pod{Name: "kube-controller-manager", Image: manager.Image()},
		env:          environment(manager.Env()),
		files:        files,
		certificates: certificates,
	}, args), nil
}

func (c *ControlPlane) renderScheduler(cfg config.Config, dir string) (*renderedPod, error) {
	scheduler := cfg.K8sSchedulerConfig()
	if !scheduler.Enabled() {
		return nil, nil // a disabled component has no pod
	}

	settings := map[string]any{}
	maps.Copy(settings, scheduler.Config())
	delete(settings, "extenders") // they name key files, and none runs in the lab

	settings["apiVersion"] = "kubescheduler.config.k8s.io/v1"
	settings["kind"] = "KubeSchedulerConfiguration"
	settings["clientConnection"] = map[string]any{"kubeconfig": filepath.Join(dir, "kubeconfig")}

	content, err := yaml.Marshal(settings)
	if err != nil {
		return nil, err
	}

	args := arguments{"config": {filepath.Join(dir, "config.yaml")}}
	files, certificates := c.addClientSettings(cfg, dir, "system:kube-scheduler", args)
	files["config.yaml"] = string(content)

	delete(args, "kubeconfig") // set in config.yaml instead
	args.merge(scheduler.ExtraArgs(), c.Address)

	return c.withCommandAndAnnotations(&renderedPod{
		Pod:          Pod{Name: "kube-scheduler", Image: scheduler.Image()},
		env:          environment(scheduler.Env()),
		files:        files,
		certificates: certificates,
	}, args), nil
}

// addClientSettings adds the flags that the controller manager and the scheduler share to args. It
// returns the files and certificates with which they authenticate as user.
func (c *ControlPlane) addClientSettings(
	cfg config.Config, dir, user string, args arguments,
) (map[string]string, map[string]certificateSpec) {
	kubeconfig := []string{filepath.Join(dir, "kubeconfig")}
	maps.Copy(args, arguments{
		"authentication-kubeconfig": kubeconfig,
		"authorization-kubeconfig":  kubeconfig,
		"bind-address":              {c.Address.String()},
		"cert-dir":                  {filepath.Join(dir, "serving")},
		"kubeconfig":                kubeconfig,
		// Short leases replace a powered-off leader within seconds.
		"leader-elect":                {"true"},
		"leader-elect-lease-duration": {"8s"},
		"leader-elect-renew-deadline": {"6s"},
		"leader-elect-retry-period":   {"2s"},
	})

	return map[string]string{
		"ca.crt": string(acceptedCAs(cfg)),
		"kubeconfig": fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: node,
 clusters: [{name: node, cluster: {server: "%s", certificate-authority: ca.crt}}],
 users: [{name: node, user: {client-certificate: client.crt, client-key: client.key}}],
 contexts: [{name: node, context: {cluster: node, user: node}}]}`, apiServerURL(cfg, c.Address)),
	}, map[string]certificateSpec{
		"client": {ca: cfg.K8sAPIServerCAConfig().IssuingCA(), user: User{Name: user}},
	}
}

func joinCIDRs(networks []netip.Prefix) string {
	texts := make([]string, len(networks))
	for i, network := range networks {
		texts[i] = network.String()
	}

	return strings.Join(texts, ",")
}

func publicKeys(account config.K8sServiceAccountConfig) string {
	var keys strings.Builder
	for _, key := range account.AcceptedKeys() {
		keys.Write(key.Key)
	}

	return keys.String()
}

func environment(env map[string]string) []string {
	var list []string
	for _, key := range slices.Sorted(maps.Keys(env)) {
		list = append(list, key+"="+env[key])
	}

	return list
}
