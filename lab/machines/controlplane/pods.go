package controlplane

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"go.yaml.in/yaml/v4"
)

// Pod is a static pod as Talos writes it.
type Pod struct {
	Name, Image string
	Command     []string
	Annotations map[string]string
}

// pod is a static pod with all that its program is started with.
type pod struct {
	Pod

	env []string
	// files are written into the program's folder, and the certificates beside them.
	files        map[string]string
	certificates map[string]certificate
}

// component runs one static pod.
type component struct {
	program

	dir string
	// render makes the pod of a machine config; nil where the config disables it.
	render func(config.Config) (*pod, error)
	pod    *pod
}

func newComponents(c *ControlPlane) []*component {
	apiServer := c.component("kube-apiserver", &c.etcd.program, c.apiServer, c.Config.K8sAPIServerConfig().APIPort(), "/readyz")

	return []*component{
		apiServer,
		c.component("kube-controller-manager", &apiServer.program, c.controllerManager, 10257, "/healthz"),
		c.component("kube-scheduler", &apiServer.program, c.scheduler, 10259, "/readyz"),
	}
}

// component is first started when another program is healthy. It answers probes at a port and a path.
func (c *ControlPlane) component(name string, after *program, render func(cfg config.Config, dir string) (*pod, error), port int, path string) *component {
	made := &component{dir: filepath.Join(c.RunDir, name)}
	made.render = func(cfg config.Config) (*pod, error) { return render(cfg, made.dir) }
	made.check = func(ctx context.Context) error {
		return probe(ctx, fmt.Sprintf("https://%s:%d%s", c.Address, port, path), made.dir)
	}
	made.name, made.logDir, made.status = name, c.LogDir, Status{Name: name, State: Preparing}
	made.dependency = after

	started := false
	made.prepare = func(ctx context.Context) (command, error) {
		if started = started || after.get().Healthy; !started {
			return command{}, fmt.Errorf("waiting for %s", after.name)
		}

		return made.command(ctx, c.Kubernetes)
	}

	return made
}

func (c *component) declared() *pod {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	return c.pod
}

// update takes the pod of a new machine config. If it is another pod, its program starts again.
func (c *component) update(next *pod) {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	before := c.pod
	c.pod = next

	if c.restart != nil && (next == nil || before == nil || !maps.Equal(before.Annotations, next.Annotations)) {
		c.restart()
	}
}

// command writes the pod's files and returns how its program is started.
func (c *component) command(ctx context.Context, programs func(context.Context, string) (string, error)) (command, error) {
	pod := c.declared()
	if pod == nil {
		return command{}, errors.New("disabled in the machine config")
	}

	folder, err := programs(ctx, ImageTag(pod.Image))
	if err != nil {
		return command{}, fmt.Errorf("image %s cannot be pulled: %w", pod.Image, err)
	}

	if err := writeFiles(c.dir, pod.files, pod.certificates); err != nil {
		return command{}, err
	}

	return command{path: filepath.Join(folder, c.name), arguments: pod.Command[1:], env: pod.env, pod: pod.Pod}, nil
}

func writeFiles(dir string, files map[string]string, certificates map[string]certificate) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	all := maps.Clone(files)

	for name, c := range certificates {
		pair, err := c.issue()
		if err != nil {
			return fmt.Errorf("certificate %s: %w", name, err)
		}

		all[name+".crt"], all[name+".key"] = string(pair.Crt), string(pair.Key)
	}

	for name, content := range all {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			return err
		}
	}

	return nil
}

// finish adds the command, and the annotations by which clients see that a pod was changed.
func (c *ControlPlane) finish(p *pod, args arguments) *pod {
	p.Command = append([]string{"/usr/local/bin/" + p.Name}, args.list()...)
	content := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %v", p.Image, p.Command, p.env, p.files, p.certificates))
	p.Annotations = map[string]string{
		constants.AnnotationStaticPodConfigVersion:     c.ConfigVersion(p.Name),
		constants.AnnotationStaticPodConfigFileVersion: fmt.Sprintf("%x", content[:8]),
	}

	return p
}

// apiServer is Talos's, without auditing, aggregated APIs and connections to kubelets.
func (c *ControlPlane) apiServer(cfg config.Config, dir string) (*pod, error) {
	server, account := cfg.K8sAPIServerConfig(), cfg.K8sServiceAccountConfig()

	plugins := []any{}
	for _, plugin := range cfg.K8sAdmissionControlPluginConfigs() {
		plugins = append(plugins, map[string]any{"name": plugin.Name(), "configuration": plugin.Configuration()})
	}

	admission, err := yaml.Marshal(map[string]any{
		"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": plugins,
	})
	if err != nil {
		return nil, err
	}

	encryption, err := yaml.Marshal(encryptionConfig(cfg))
	if err != nil {
		return nil, err
	}

	file := func(name string) []string { return []string{filepath.Join(dir, name)} }
	args := arguments{
		"admission-control-config-file":    file("admission.yaml"),
		"advertise-address":                {c.Address.String()},
		"allow-privileged":                 {"true"},
		"anonymous-auth":                   {"false"},
		"api-audiences":                    {strings.Join(account.APIAudiences(), ",")},
		"authorization-mode":               {"Node,RBAC"},
		"bind-address":                     {c.Address.String()},
		"client-ca-file":                   file("ca.crt"),
		"disable-admission-plugins":        {"MutatingAdmissionWebhook,ValidatingAdmissionWebhook"}, // nobody would answer
		"enable-admission-plugins":         {"NodeRestriction"},
		"encryption-provider-config":       file("encryption.yaml"),
		"endpoint-reconciler-type":         {"none"}, // Endpoints take no loopback address
		"etcd-cafile":                      file("etcd-ca.crt"),
		"etcd-certfile":                    file("etcd-client.crt"),
		"etcd-keyfile":                     file("etcd-client.key"),
		"etcd-servers":                     {clientURL(c.Address)},
		"secure-port":                      {strconv.Itoa(server.APIPort())},
		"service-account-issuer":           append([]string{account.IssuerURL()}, account.AcceptedIssuers()...),
		"service-account-key-file":         file("service-account.pub"),
		"service-account-signing-key-file": file("service-account.key"),
		"service-cluster-ip-range":         {joined(cfg.K8sNetworkConfig().ServiceCIDRs())},
		"tls-cert-file":                    file("server.crt"),
		"tls-private-key-file":             file("server.key"),
	}
	args.merge(server.ExtraArgs(), c.Address)

	return c.finish(&pod{
		Pod: Pod{Name: "kube-apiserver", Image: server.Image()}, env: environment(server.Env()),
		files: map[string]string{
			"admission.yaml":      string(admission),
			"encryption.yaml":     string(encryption),
			"ca.crt":              string(acceptedCAs(cfg)),
			"etcd-ca.crt":         string(cfg.Cluster().Etcd().CA().Crt),
			"service-account.pub": publicKeys(account),
			"service-account.key": string(account.IssuingKey().Key),
		},
		certificates: map[string]certificate{
			"server":      {ca: cfg.K8sAPIServerCAConfig().IssuingCA(), user: User{Name: "kube-apiserver"}, names: c.apiServerNames(cfg)},
			"etcd-client": {ca: cfg.Cluster().Etcd().CA(), user: User{Name: "kube-apiserver"}},
			"probe":       {ca: cfg.K8sAPIServerCAConfig().IssuingCA(), user: Admin},
		},
	}, args), nil
}

// apiServerNames are those by which clients know the API server, here and on real machines.
func (c *ControlPlane) apiServerNames(cfg config.Config) []string {
	names := append([]string{cfg.K8sClusterConfig().ClusterEndpoint().Hostname(), c.Hostname, c.Address.String()}, cfg.K8sAPIServerConfig().CertSANs()...)
	for _, name := range names {
		if address, err := netip.ParseAddr(name); err == nil {
			names = append(names, Move(address).String())
		}
	}

	for _, services := range cfg.K8sNetworkConfig().ServiceCIDRs() {
		names = append(names, services.Masked().Addr().Next().String())
	}

	return append(names, "127.0.0.1", "localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc",
		"kubernetes.default.svc."+cfg.K8sNetworkConfig().DNSDomain())
}

// encryptionConfig names the keys as Talos does: what one of them encrypted is found by its name.
func encryptionConfig(cfg config.Config) map[string]any {
	if declared := cfg.K8sEtcdEncryptionConfig(); declared != nil {
		content := maps.Clone(declared.EtcdEncryptionConfig())
		content["apiVersion"], content["kind"] = "apiserver.config.k8s.io/v1", "EncryptionConfiguration"

		return content
	}

	providers := []any{}
	add := func(kind, name, secret string) {
		if secret != "" {
			providers = append(providers, map[string]any{kind: map[string]any{"keys": []any{map[string]any{"name": name, "secret": secret}}}})
		}
	}
	add("secretbox", "key2", cfg.Cluster().SecretboxEncryptionSecret())
	add("aescbc", "key1", cfg.Cluster().AESCBCEncryptionSecret())

	return map[string]any{
		"apiVersion": "v1", "kind": "EncryptionConfig",
		"resources": []any{map[string]any{
			"resources": []any{"secrets"}, "providers": append(providers, map[string]any{"identity": map[string]any{}}),
		}},
	}
}

func (c *ControlPlane) controllerManager(cfg config.Config, dir string) (*pod, error) {
	manager := cfg.K8sControllerManagerConfig()
	if !manager.Enabled() {
		return nil, nil // a disabled component has no pod
	}

	args := arguments{
		"allocate-node-cidrs":              {"true"},
		"cluster-cidr":                     {joined(cfg.K8sNetworkConfig().PodCIDRs())},
		"configure-cloud-routes":           {"false"},
		"kube-api-burst":                   {"400"}, // with less the controllers take 5 s to start
		"kube-api-qps":                     {"200"},
		"node-monitor-grace-period":        {"12s"}, // a node is missed sooner than after the 50 s of a real cluster
		"node-monitor-period":              {"1s"},
		"root-ca-file":                     {filepath.Join(dir, "ca.crt")},
		"service-account-private-key-file": {filepath.Join(dir, "service-account.key")},
		"service-cluster-ip-range":         {joined(cfg.K8sNetworkConfig().ServiceCIDRs())},
		"use-service-account-credentials":  {"true"},
	}
	files, certificates := c.clientOf(cfg, dir, "system:kube-controller-manager", args)
	files["service-account.key"] = string(cfg.K8sServiceAccountConfig().IssuingKey().Key)

	args.merge(manager.ExtraArgs(), c.Address)

	return c.finish(&pod{
		Pod: Pod{Name: "kube-controller-manager", Image: manager.Image()}, env: environment(manager.Env()), files: files, certificates: certificates,
	}, args), nil
}

func (c *ControlPlane) scheduler(cfg config.Config, dir string) (*pod, error) {
	scheduler := cfg.K8sSchedulerConfig()
	if !scheduler.Enabled() {
		return nil, nil // a disabled component has no pod
	}

	settings := map[string]any{}
	maps.Copy(settings, scheduler.Config())

	settings["apiVersion"], settings["kind"] = "kubescheduler.config.k8s.io/v1", "KubeSchedulerConfiguration"
	settings["clientConnection"] = map[string]any{"kubeconfig": filepath.Join(dir, "kubeconfig")}

	content, err := yaml.Marshal(settings)
	if err != nil {
		return nil, err
	}

	args := arguments{"config": {filepath.Join(dir, "config.yaml")}}
	files, certificates := c.clientOf(cfg, dir, "system:kube-scheduler", args)
	files["config.yaml"] = string(content)

	delete(args, "kubeconfig") // config.yaml names it
	args.merge(scheduler.ExtraArgs(), c.Address)

	return c.finish(&pod{
		Pod: Pod{Name: "kube-scheduler", Image: scheduler.Image()}, env: environment(scheduler.Env()), files: files, certificates: certificates,
	}, args), nil
}

// clientOf adds what clients of the node's API server have in common: an identity and an election.
func (c *ControlPlane) clientOf(cfg config.Config, dir, user string, args arguments) (map[string]string, map[string]certificate) {
	kubeconfig := []string{filepath.Join(dir, "kubeconfig")}
	maps.Copy(args, arguments{
		"authentication-kubeconfig": kubeconfig,
		"authorization-kubeconfig":  kubeconfig,
		"bind-address":              {c.Address.String()},
		"cert-dir":                  {filepath.Join(dir, "serving")},
		"kubeconfig":                kubeconfig,
		// A leader that was switched off is replaced in seconds.
		"leader-elect":                {"true"},
		"leader-elect-lease-duration": {"6s"},
		"leader-elect-renew-deadline": {"4s"},
		"leader-elect-retry-period":   {"1s"},
	})

	return map[string]string{
		"ca.crt": string(acceptedCAs(cfg)),
		"kubeconfig": fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: node,
 clusters: [{name: node, cluster: {server: "%s", certificate-authority: ca.crt}}],
 users: [{name: node, user: {client-certificate: client.crt, client-key: client.key}}],
 contexts: [{name: node, context: {cluster: node, user: node}}]}`, apiServerURL(cfg, c.Address)),
	}, map[string]certificate{"client": {ca: cfg.K8sAPIServerCAConfig().IssuingCA(), user: User{Name: user}}}
}

func joined(networks []netip.Prefix) string {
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

// probe asks a health endpoint, as a kubelet does: without verifying its certificate.
func probe(ctx context.Context, url, dir string) error {
	own, _ := tls.LoadX509KeyPair(filepath.Join(dir, "probe.crt"), filepath.Join(dir, "probe.key")) // which the API server alone asks for

	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{own}}}
	defer transport.CloseIdleConnections()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}

	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %s", url, response.Status)
	}

	return nil
}
