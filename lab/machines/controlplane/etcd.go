package controlplane

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	memberTimeout = 5 * time.Second
	leaveTimeout  = 5 * time.Minute
	// imagePullDuration is the simulated delay between a bootstrap request and etcd's start.
	imagePullDuration = time.Second
)

var errNoPeer = errors.New("waiting for a bootstrap, or for a member to join")

// etcd is the node's etcd member. Without data, it joins its peers or waits for a bootstrap.
// Since Talos 1.15, a [membership] makes that choice.
type etcd struct {
	program
	*ControlPlane

	dir        string
	writtenCAs string
	// startMutex serializes the choice between bootstrapping and joining, and guards the fields
	// below.
	startMutex sync.Mutex
	// bootstrappedAt is the time of the first bootstrap request.
	bootstrappedAt time.Time
	// stopped keeps etcd from starting. A second bootstrap request sets it if there is no data yet.
	stopped bool
}

func newEtcd(c *ControlPlane) (*etcd, error) {
	e := &etcd{ControlPlane: c, dir: filepath.Join(c.RunDir, "etcd")}
	e.program = program{
		name:    "etcd",
		logDir:  c.LogDir,
		workDir: filepath.Join(e.dir, "work"),
		status:  Status{Name: "etcd", State: Preparing},
		prepare: e.command,
		check: func(ctx context.Context) error {
			_, err := e.checkHealth(ctx)

			return err
		},
	}

	return e, e.writeCertificates(c.Config)
}

// writeCertificates writes etcd's files if cfg changes them. A running etcd uses a new certificate at
// once, but reads its CAs only when it starts.
func (e *etcd) writeCertificates(cfg config.Config) error {
	trusted := string(EtcdCAs(cfg))
	if trusted == e.writtenCAs {
		return nil
	}

	e.writtenCAs = trusted

	// Loopback connections come from 127.0.0.1, and etcd checks a peer's source address against its
	// certificate.
	server := certificateSpec{
		ca:    cfg.Cluster().Etcd().CA(),
		user:  User{Name: e.Hostname},
		names: []string{e.Hostname, e.Address.String(), "127.0.0.1", "localhost"},
	}

	return writeFiles(
		e.dir, map[string]string{"ca.crt": trusted}, map[string]certificateSpec{"server": server},
	)
}

func etcdClientURL(address netip.Addr) string {
	return fmt.Sprintf("https://%s:%d", address, constants.EtcdClientPort)
}

func (e *etcd) peerURL() string {
	return fmt.Sprintf("https://%s:%d", e.Address, constants.EtcdPeerPort)
}

func (e *etcd) dataDir() string { return filepath.Join(e.Dir, "etcd") }

// wipe empties the data directory.
func (e *etcd) wipe() error {
	return errors.Join(os.RemoveAll(e.dataDir()), os.Mkdir(e.dataDir(), 0o700))
}

// hasData reports whether the data directory is in use. An unreadable one counts as in use.
func (e *etcd) hasData() bool {
	entries, err := os.ReadDir(e.dataDir())

	return len(entries) > 0 || err != nil && !errors.Is(err, os.ErrNotExist)
}

// command returns etcd's command line. A node without data first joins the cluster as a learner.
func (e *etcd) command(ctx context.Context) (command, error) {
	e.startMutex.Lock()
	defer e.startMutex.Unlock()

	cfg := e.activeConfig()

	if e.stopped {
		return command{}, errStopped
	}

	if !e.hasData() && time.Since(e.bootstrappedAt) < imagePullDuration {
		return command{}, errors.New("pulling image " + cfg.Cluster().Etcd().Image())
	}

	args := e.defaultArguments()

	if !e.hasData() && e.bootstrappedAt.IsZero() {
		members, _, err := e.join(ctx)
		if err != nil {
			return command{}, err
		}

		if e.IsEtcdTooOld != nil && e.IsEtcdTooOld() {
			script := "echo discovery failed: incompatible with current running cluster; exit 1"

			return command{path: "/bin/sh", arguments: []string{"-c", script}}, nil
		}

		args["initial-cluster"] = []string{strings.Join(members, ",")}
		args["initial-cluster-state"] = []string{"existing"}
	}

	args.merge(cfg.Cluster().Etcd().ExtraArgs(), e.Address)

	return command{path: "etcd", arguments: args.list()}, nil
}

func (e *etcd) defaultArguments() arguments {
	file := func(name string) []string { return []string{filepath.Join(e.dir, name)} }

	return arguments{
		"name":                        {e.Hostname},
		"data-dir":                    {e.dataDir()},
		"listen-peer-urls":            {e.peerURL()},
		"listen-client-urls":          {etcdClientURL(e.Address)},
		"advertise-client-urls":       {etcdClientURL(e.Address)},
		"initial-advertise-peer-urls": {e.peerURL()},
		"initial-cluster":             {e.Hostname + "=" + e.peerURL()},
		"client-cert-auth":            {"true"},
		"cert-file":                   file("server.crt"),
		"key-file":                    file("server.key"),
		"trusted-ca-file":             file("ca.crt"),
		"peer-client-cert-auth":       {"true"},
		"peer-cert-file":              file("server.crt"),
		"peer-key-file":               file("server.key"),
		"peer-trusted-ca-file":        file("ca.crt"),
		// Heartbeats are most of an idle member's work. The default is one every 100 ms.
		"heartbeat-interval": {"250"},
		"election-timeout":   {"1250"},
		// A simulated power cut keeps the host's page cache, so fsync is unnecessary.
		"unsafe-no-fsync": {"true"},
	}
}

// Bootstrap starts a new etcd cluster. If snapshot is a path, it restores that file and deletes it.
// It returns [ErrAlreadyExists] if the member has data, and [ErrNotReady] if etcd is not waiting.
func (c *ControlPlane) Bootstrap(ctx context.Context, snapshot string, skipHashCheck bool) error {
	if c.membership != nil {
		return c.membership.requestBootstrap(
			BootstrapRequest{Snapshot: snapshot, SkipHashCheck: skipHashCheck},
		)
	}

	e := c.etcd

	e.startMutex.Lock()
	defer e.startMutex.Unlock()

	switch {
	case e.hasData():
		return ErrAlreadyExists
	case !e.bootstrappedAt.IsZero(): // in Talos, a second request can leave etcd stopped
		e.stopped = true

		return nil
	case e.currentStatus().State != Preparing:
		return ErrNotReady
	case snapshot != "":
		if err := e.restore(ctx, snapshot, skipHashCheck); err != nil {
			return fmt.Errorf("error recovering from the snapshot: %w", err)
		}
	}

	e.bootstrappedAt = time.Now()

	return nil
}

func (e *etcd) restore(ctx context.Context, snapshot string, skipHashCheck bool) error {
	output, err := exec.CommandContext(ctx, "etcdutl", "snapshot", "restore", snapshot,
		"--data-dir", e.dataDir(),
		"--name", e.Hostname,
		"--initial-cluster", e.Hostname+"="+e.peerURL(),
		"--initial-advertise-peer-urls", e.peerURL(),
		fmt.Sprintf("--skip-hash-check=%t", skipHashCheck),
	).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}

	return os.Remove(snapshot)
}

// Etcd returns a client for the node's own member. The caller must close it.
func (c *ControlPlane) Etcd() (*clientv3.Client, error) { return c.etcd.client(c.Address) }

// client connects to a member. It probes the port first, because etcd's client would keep retrying.
func (e *etcd) client(address netip.Addr) (*clientv3.Client, error) {
	connection, err := net.DialTimeout(
		"tcp", netip.AddrPortFrom(address, constants.EtcdClientPort).String(), time.Second,
	)
	if err != nil {
		return nil, err
	}

	_ = connection.Close()

	ca, err := os.ReadFile(filepath.Join(e.dir, "ca.crt"))
	if err != nil {
		return nil, err
	}

	pair, err := tls.LoadX509KeyPair(
		filepath.Join(e.dir, "server.crt"), filepath.Join(e.dir, "server.key"),
	)
	if err != nil {
		return nil, err
	}

	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(ca)

	return clientv3.New(clientv3.Config{
		Endpoints:   []string{etcdClientURL(address)},
		DialTimeout: memberTimeout,
		Logger:      zap.NewNop(),
		TLS:         &tls.Config{RootCAs: trusted, Certificates: []tls.Certificate{pair}},
	})
}

// tryPeers calls each of the other members in turn until one call succeeds.
func (e *etcd) tryPeers(
	ctx context.Context, call func(context.Context, *clientv3.Client) error,
) error {
	failure := errNoPeer

	for _, peer := range e.Peers() {
		client, err := e.client(peer)
		if err != nil {
			continue
		}

		callCtx, cancel := context.WithTimeout(ctx, memberTimeout)
		err = call(callCtx, client)

		cancel()

		_ = client.Close()

		if err == nil {
			return nil
		}

		failure = fmt.Errorf("through %s: %w", peer, err)
	}

	return failure
}

// join adds the node to the cluster as a learner. It returns the members for --initial-cluster, and
// the learner's ID.
func (e *etcd) join(ctx context.Context) (members []string, id uint64, err error) {
	err = e.tryPeers(ctx, func(ctx context.Context, client *clientv3.Client) error {
		if err := e.addLearner(ctx, client); err != nil {
			return err
		}

		list, err := client.MemberList(ctx)
		if err != nil {
			return err
		}

		for _, member := range list.Members {
			if e.isOwnLearner(member) {
				member.Name, id = e.Hostname, member.ID
			}

			members = append(members, member.Name+"="+member.PeerURLs[0])
		}

		return nil
	})

	return members, id, err
}

func (e *etcd) addLearner(ctx context.Context, client *clientv3.Client) error {
	list, err := client.MemberList(ctx)
	if err != nil {
		return err
	}

	for _, member := range list.Members {
		if member.Name == e.Hostname { // left over from before the node was wiped
			if _, err := client.MemberRemove(ctx, member.ID); err != nil {
				return fmt.Errorf("removing the node's former member: %w", err)
			}
		}
	}

	_, err = client.MemberAddAsLearner(ctx, []string{e.peerURL()})
	if errors.Is(err, rpctypes.ErrPeerURLExist) &&
		slices.ContainsFunc(list.Members, e.isOwnLearner) {
		return nil // an earlier attempt added it
	}

	return err
}

// isOwnLearner matches by peer URL, because a member has no name until it first starts.
func (e *etcd) isOwnLearner(member *etcdserverpb.Member) bool {
	return member.Name == "" && slices.Contains(member.PeerURLs, e.peerURL())
}

// checkHealth returns the member's ID if it is part of a quorum. It also promotes a learner, and
// corrects a stale peer URL.
func (e *etcd) checkHealth(ctx context.Context) (uint64, error) {
	client, err := e.client(e.Address)
	if err != nil {
		return 0, err
	}
	defer client.Close()

	status, err := client.Status(ctx, etcdClientURL(e.Address))
	if err != nil {
		return 0, err
	}

	if status.IsLearner {
		if err := e.tryPeers(ctx, func(ctx context.Context, client *clientv3.Client) error {
			_, err := client.MemberPromote(ctx, status.Header.GetMemberId())

			return err
		}); err != nil {
			return 0, fmt.Errorf("waiting for promotion: %w", err)
		}
	}

	list, err := client.MemberList(ctx) // a linearizable read, which needs a quorum
	if err != nil {
		return 0, err
	}

	for _, member := range list.Members {
		if member.ID == status.Header.GetMemberId() &&
			!slices.Equal(member.PeerURLs, []string{e.peerURL()}) {
			// The node's address has changed. If the update fails, the next check retries it.
			_, _ = client.MemberUpdate(ctx, member.ID, []string{e.peerURL()})
		}
	}

	return status.Header.GetMemberId(), nil
}

// leave asks the other members to remove this one.
func (e *etcd) leave(ctx context.Context) error {
	if !e.hasData() {
		return nil
	}

	client, err := e.client(e.Address)
	if err != nil {
		return err
	}
	defer client.Close()

	// As in Talos, leaving fails without quorum. Without a timeout, the client would keep retrying.
	listCtx, cancelList := context.WithTimeout(ctx, 15*time.Second)
	defer cancelList()

	list, err := client.MemberList(listCtx)
	if err != nil {
		return err
	}

	self := slices.IndexFunc(list.Members, func(m *etcdserverpb.Member) bool {
		return slices.Contains(m.PeerURLs, e.peerURL())
	})
	if self < 0 {
		return errors.New("the node is not an etcd member")
	}

	if len(list.Members) == 1 {
		return ErrLastMember
	}

	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()

	for {
		err := e.tryPeers(ctx, func(ctx context.Context, client *clientv3.Client) error {
			_, err := client.MemberRemove(ctx, list.Members[self].ID)

			return err
		})
		// etcd refuses until the other members have been connected for 5 s.
		if !errors.Is(err, rpctypes.ErrUnhealthy) || !Sleep(ctx, pollPeriod) {
			return err
		}
	}
}
