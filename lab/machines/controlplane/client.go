package controlplane

import (
	"bytes"
	"context"
	"crypto/tls"
	stdx509 "crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// requestTimeout limits every request except watches.
	requestTimeout = 5 * time.Second
	// watchTimeout limits a watch, so that a client of a paused server moves to another one.
	watchTimeout = 20 * time.Second
)

// Client is a minimal Kubernetes API client that authenticates as one user.
type Client struct{ http http.Client }

// NewClient issues a certificate for user from the CA in a control plane node's config. dial
// chooses the API server for each new connection.
func NewClient(
	cfg config.Config, user User, dial func(context.Context) (net.Conn, error),
) (*Client, error) {
	pair, err := certificateSpec{ca: cfg.K8sAPIServerCAConfig().IssuingCA(), user: user}.issue()
	if err != nil {
		return nil, err
	}

	clientCert, err := tls.X509KeyPair(pair.Crt, pair.Key)
	trusted := stdx509.NewCertPool()
	trusted.AppendCertsFromPEM(acceptedCAs(cfg))

	return &Client{http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: trusted, Certificates: []tls.Certificate{clientCert}},
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dial(ctx)
		},
		IdleConnTimeout: time.Minute,
	}}}, err
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// List decodes the objects that match a label selector into result. It reads from the API server's
// watch cache, which is cheap but may be slightly stale.
func (c *Client) List(ctx context.Context, path, labels string, result any) error {
	return c.Do(
		ctx, http.MethodGet, path+"?resourceVersion=0&labelSelector="+url.QueryEscape(labels), nil,
		result,
	)
}

// Do sends object as JSON and decodes the response into result. Either may be nil. A PATCH is a
// merge patch, or a server-side apply if the path has a fieldManager parameter. Use [HasStatusCode]
// to inspect errors.
func (c *Client) Do(ctx context.Context, method, path string, object, result any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	body, err := c.send(ctx, method, path, object)
	if err != nil {
		return err
	}
	defer body.Close()

	if result == nil {
		result = &json.RawMessage{}
	}

	return json.NewDecoder(body).Decode(result)
}

// send returns the body of a successful response. The caller must close it.
func (c *Client) send(ctx context.Context, method, path string, object any) (io.ReadCloser, error) {
	body, err := json.Marshal(object)
	if err != nil {
		return nil, err
	}

	if object == nil {
		body = nil
	}

	// Every API server has a certificate for this name.
	request, err := http.NewRequestWithContext(
		ctx, method, "https://kubernetes"+path, bytes.NewReader(body),
	)
	if err != nil {
		return nil, err
	}

	contentType := "application/json"
	if method == http.MethodPatch {
		contentType = "application/merge-patch+json"
	}

	if strings.Contains(path, "fieldManager=") {
		contentType = "application/apply-patch+yaml"
	}

	request.Header.Set("Content-Type", contentType)

	response, err := c.http.Do(request)
	if err != nil {
		return nil, err
	}

	if response.StatusCode < http.StatusMultipleChoices {
		return response.Body, nil
	}
	defer response.Body.Close()

	text, _ := io.ReadAll(response.Body) // a partial body is still useful
	status := metav1.Status{Message: string(text)}
	_ = json.Unmarshal(text, &status) // keeps the raw text unless the body is a Status

	return nil, statusError{
		response.StatusCode,
		fmt.Sprintf("%s %s: %d %s", method, path, response.StatusCode, status.Message),
	}
}

// statusError is an HTTP response with a status code of 300 or above.
type statusError struct {
	code    int
	message string
}

func (r statusError) Error() string { return r.message }

// HasStatusCode reports whether err is an API server response with one of these HTTP codes.
func HasStatusCode(err error, codes ...int) bool {
	var failure statusError

	return errors.As(err, &failure) && slices.Contains(codes, failure.code)
}

// Cache mirrors a Kubernetes collection by listing and watching it, like an informer.
type Cache[T any, P interface {
	*T
	GetUID() types.UID
}] struct {
	mutex   sync.Mutex
	objects map[types.UID]*T // nil until the first list
}

// Objects returns the cached objects, and whether the first list has completed.
func (c *Cache[T, P]) Objects() (objects []*T, synced bool) {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	return slices.Collect(maps.Values(c.objects)), c.objects != nil
}

// Run updates the cache until ctx is canceled. The path must include a query string.
func (c *Cache[T, P]) Run(ctx context.Context, client *Client, path string) {
	for Sleep(ctx, pollPeriod) {
		_ = c.watch(ctx, client, path) // the next iteration lists again
	}
}

func (c *Cache[T, P]) watch(ctx context.Context, client *Client, path string) error {
	var list struct {
		Metadata metav1.ListMeta
		Items    []T
	}
	if err := client.Do(ctx, http.MethodGet, path, nil, &list); err != nil {
		return err
	}

	objects := map[types.UID]*T{}
	for i := range list.Items {
		objects[P(&list.Items[i]).GetUID()] = &list.Items[i]
	}

	c.mutex.Lock()
	c.objects = objects
	c.mutex.Unlock()

	ctx, cancel := context.WithTimeout(ctx, watchTimeout)
	defer cancel()

	events, err := client.send(
		ctx, http.MethodGet, path+"&watch=true&resourceVersion="+list.Metadata.ResourceVersion, nil,
	)
	if err != nil {
		return err
	}
	defer events.Close()

	for decoder := json.NewDecoder(events); ; {
		var event struct {
			Type   string
			Object T
		}
		if err := decoder.Decode(&event); err != nil || event.Type == "ERROR" {
			return err
		}

		c.mutex.Lock()
		if uid := P(&event.Object).GetUID(); event.Type == "DELETED" {
			delete(c.objects, uid)
		} else {
			c.objects[uid] = &event.Object
		}
		c.mutex.Unlock()
	}
}
