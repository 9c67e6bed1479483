package controlplane

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
)

// Pod describes a static pod as Talos renders it.
type Pod struct {
	Name, Image string
	Command     []string
	Annotations map[string]string
}

// renderedPod is a static pod together with the files that its process needs.
type renderedPod struct {
	Pod

	// env only makes the pod restart. The process does not get it: LD_PRELOAD could name any file.
	env []string
	// files and certificates are written to the component's folder, by name.
	files        map[string]string
	certificates map[string]certificateSpec
}

// component runs one static pod as a supervised local process.
type component struct {
	program

	dir string
	// render builds the pod from a machine config. It returns nil if the component is disabled.
	render func(config.Config) (*renderedPod, error)
	pod    *renderedPod
}

func newComponents(c *ControlPlane) []*component {
	apiServer := c.newComponent(
		"kube-apiserver", &c.etcd.program, c.renderAPIServer,
		c.Config.K8sAPIServerConfig().APIPort(), "/readyz",
	)

	return []*component{
		apiServer,
		c.newComponent(
			"kube-controller-manager", &apiServer.program, c.renderControllerManager,
			10257, "/healthz",
		),
		c.newComponent("kube-scheduler", &apiServer.program, c.renderScheduler, 10259, "/readyz"),
	}
}

// newComponent creates a component whose first start waits until dependency is healthy.
func (c *ControlPlane) newComponent(
	name string,
	dependency *program,
	render func(cfg config.Config, dir string) (*renderedPod, error),
	probePort int,
	probePath string,
) *component {
	created := &component{dir: filepath.Join(c.RunDir, name)}
	created.render = func(cfg config.Config) (*renderedPod, error) {
		return render(cfg, created.dir)
	}
	created.check = func(ctx context.Context) error {
		return probe(
			ctx, fmt.Sprintf("https://%s:%d%s", c.Address, probePort, probePath), created.dir,
		)
	}
	created.name = name
	created.logDir = c.LogDir
	created.workDir = filepath.Join(created.dir, "work")
	created.status = Status{Name: name, State: Preparing}
	created.dependency = dependency

	dependencyWasHealthy := false
	created.prepare = func(ctx context.Context) (command, error) {
		dependencyWasHealthy = dependencyWasHealthy || dependency.currentStatus().Healthy
		if !dependencyWasHealthy {
			return command{}, fmt.Errorf("waiting for %s", dependency.name)
		}

		return created.command(ctx, c.EnsureKubernetes)
	}

	return created
}

func (c *component) desiredPod() *renderedPod {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	return c.pod
}

// update sets the desired pod, and restarts the process if the pod has changed.
func (c *component) update(next *renderedPod) {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	before := c.pod
	c.pod = next

	if next == nil || before == nil || !maps.Equal(before.Annotations, next.Annotations) {
		c.outdated = true
		c.stopIfOutdated()
	}
}

// command writes the pod's files and returns its command line.
func (c *component) command(
	ctx context.Context, ensureKubernetes func(context.Context, string) (string, error),
) (command, error) {
	pod := c.desiredPod()
	if pod == nil {
		return command{}, errors.New("disabled in the machine config")
	}

	folder, err := ensureKubernetes(ctx, ImageTag(pod.Image))
	if err != nil {
		return command{}, fmt.Errorf("image %s cannot be pulled: %w", pod.Image, err)
	}

	if err := writeFiles(c.dir, pod.files, pod.certificates); err != nil {
		return command{}, err
	}

	return command{
		path: filepath.Join(folder, c.name), arguments: pod.Command[1:], pod: pod.Pod,
	}, nil
}

// writeFiles writes files to dir, and issues each certificate as <name>.crt and <name>.key.
func writeFiles(
	dir string, files map[string]string, certificates map[string]certificateSpec,
) error {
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

// withCommandAndAnnotations completes a pod. Clients compare the annotations to detect a change.
func (c *ControlPlane) withCommandAndAnnotations(p *renderedPod, args arguments) *renderedPod {
	p.Command = append([]string{"/usr/local/bin/" + p.Name}, args.list()...)
	content := sha256.Sum256(
		fmt.Appendf(nil, "%q %q %q %q %v", p.Image, p.Command, p.env, p.files, p.certificates),
	)
	p.Annotations = map[string]string{
		constants.AnnotationStaticPodConfigVersion:     c.ConfigVersion(p.Name),
		constants.AnnotationStaticPodConfigFileVersion: fmt.Sprintf("%x", content[:8]),
	}

	return p
}

// probe calls a health endpoint. Like a kubelet, it does not verify the server's certificate.
func probe(ctx context.Context, url, dir string) error {
	// Only the API server needs a client certificate, so the others have none to load.
	clientCert, _ := tls.LoadX509KeyPair(
		filepath.Join(dir, "probe.crt"), filepath.Join(dir, "probe.key"),
	)

	transport := &http.Transport{
		TLSClientConfig: &tls.Config{
			InsecureSkipVerify: true, Certificates: []tls.Certificate{clientCert},
		},
	}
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
		return fmt.Errorf("%s returned %s", url, response.Status)
	}

	return nil
}

// PreStageFailure begins the message of a service whose image cannot be pulled.
const PreStageFailure = "Failed to run pre stage: "
