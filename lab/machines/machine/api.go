package machine

import (
	"context"
	"crypto/tls"
	stdx509 "crypto/x509"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	cosi "github.com/cosi-project/runtime/api/v1alpha1"
	"github.com/cosi-project/runtime/pkg/state"
	cosiserver "github.com/cosi-project/runtime/pkg/state/protobuf/server"
	"github.com/siderolabs/crypto/x509"
	"github.com/siderolabs/grpc-proxy/proxy"
	"github.com/siderolabs/talos/pkg/machinery/api/cluster"
	"github.com/siderolabs/talos/pkg/machinery/api/common"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/api/storage"
	timeapi "github.com/siderolabs/talos/pkg/machinery/api/time"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"phoebe.dev/lab/machines/controlplane"
	"phoebe.dev/lab/machines/owner"
)

// server implements the Talos API for one boot. Its methods are in the api_*.go files. Calls that
// the lab does not simulate return Unimplemented.
type server struct {
	machine.UnimplementedMachineServiceServer
	cluster.UnimplementedClusterServiceServer
	storage.UnimplementedStorageServiceServer
	*runningTalos
}

// serveLocally serves the API on an in-memory connection, in the role of Talos's machined. Calls
// from the network and from other nodes are proxied to it.
func (t *runningTalos) serveLocally() error {
	options := append(t.redactionOptions(), grpc.MaxRecvMsgSize(constants.GRPCMaxMessageSize))
	if t.isNewer() {
		options = append(options, grpc.UnknownServiceHandler(t.refuseUnknownCall))
	}

	t.localServer = grpc.NewServer(options...)
	s := &server{runningTalos: t}

	machine.RegisterMachineServiceServer(t.localServer, s)
	cluster.RegisterClusterServiceServer(t.localServer, s)
	storage.RegisterStorageServiceServer(t.localServer, s)
	timeapi.RegisterTimeServiceServer(t.localServer, timeService{runningTalos: t})
	cosi.RegisterStateServer(t.localServer, cosiserver.NewState(state.Filter(t.state, t.checkAccess)))

	if t.talosAtLeast("v1.13") { // on older nodes, talosctl falls back to MachineService
		machine.RegisterImageServiceServer(t.localServer, imageService{runningTalos: t})
		machine.RegisterDebugServiceServer(t.localServer, debugService{runningTalos: t})
		machine.RegisterLifecycleServiceServer(t.localServer, lifecycleService{runningTalos: t})
	}

	listener := bufconn.Listen(1 << 20)
	go func() { _ = t.localServer.Serve(listener) }() // returns when the server stops

	var err error

	t.localConn, err = grpc.NewClient("passthrough:///node",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return listener.DialContext(ctx)
		}),
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(proxy.Codec()), grpc.MaxCallRecvMsgSize(constants.GRPCMaxMessageSize),
		))

	return err
}

// serveAPI listens on port 50000 while the node is reachable, in the role of Talos's apid.
func (t *runningTalos) serveAPI(ctx context.Context) {
	for controlplane.Sleep(ctx, pollPeriod/4) {
		if !t.isReachable() {
			continue
		}

		listener, err := owner.Listen(
			"tcp", netip.AddrPortFrom(t.Address, constants.ApidPort).String(),
		)
		if err != nil {
			continue // the previous boot may still hold the port
		}

		apid := grpc.NewServer(
			grpc.Creds(credentials.NewTLS(&tls.Config{
				GetConfigForClient: t.tlsConfig, NextProtos: []string{"h2"},
			})),
			grpc.ForceServerCodecV2(proxy.Codec()),
			grpc.MaxRecvMsgSize(constants.GRPCMaxMessageSize),
			grpc.UnknownServiceHandler(
				proxy.TransparentHandler(t.route, proxy.WithStreamedDetector(t.isServerStream)),
			),
		)
		go func() { _ = apid.Serve(firewall{listener, t}) }() // returns when the server stops

		for controlplane.Sleep(ctx, pollPeriod/4) && t.isReachable() {
		}

		stopGracefully(apid)
	}
}

// stopGracefully lets calls finish briefly, so that a reboot request still gets its response.
func stopGracefully(s *grpc.Server) {
	timer := time.AfterFunc(pollPeriod, s.Stop)
	defer timer.Stop()

	s.GracefulStop()
}

// isReachable reports whether the API can listen: it needs a network and a server certificate.
func (t *runningTalos) isReachable() bool {
	return !t.hasFault(faultNetworkDown) && (t.config() == nil || t.machineCA() != nil)
}

// tlsConfig issues a certificate per connection, so that it always reflects the active config. In
// maintenance mode, it is self-signed and clients are not authenticated.
func (t *runningTalos) tlsConfig(*tls.ClientHelloInfo) (*tls.Config, error) {
	cfg := t.config()
	if cfg == nil {
		ca, err := x509.NewSelfSignedCertificateAuthority()
		if err != nil {
			return nil, err
		}

		return t.serverTLS(ca, nil, nil)
	}

	issuer := t.machineCA()
	if issuer == nil {
		return nil, errors.New("no control plane node is available to sign this node's certificate")
	}

	ca, err := x509.NewCertificateAuthorityFromCertificateAndKey(issuer)
	if err != nil {
		return nil, err
	}

	mutual, err := t.serverTLS(ca, []string{t.hostname()}, cfg.Machine().Security().CertSANs())
	if err != nil {
		return nil, err
	}

	mutual.ClientAuth, mutual.ClientCAs = tls.RequireAndVerifyClientCert, stdx509.NewCertPool()
	for _, accepted := range machineCAs(cfg) {
		mutual.ClientCAs.AppendCertsFromPEM(accepted)
	}

	return mutual, nil
}

// serverTLS issues a certificate for the machine's address and the given names.
func (t *runningTalos) serverTLS(
	ca *x509.CertificateAuthority, dnsNames, extraSANs []string,
) (*tls.Config, error) {
	ips := []net.IP{t.Address.AsSlice()}

	for _, san := range extraSANs {
		if ip, err := netip.ParseAddr(san); err == nil {
			ips = append(ips, ip.AsSlice(), controlplane.ToLoopback(ip).AsSlice())
		} else {
			dnsNames = append(dnsNames, san)
		}
	}

	pair, err := x509.NewKeyPair(ca,
		x509.CommonName(t.Name), x509.DNSNames(dnsNames), x509.IPAddresses(ips),
		// A real node has had its certificate for a while. OpenSSL reads a clock that lags by some
		// milliseconds, so it would sometimes find one that starts now "not yet valid".
		x509.NotBefore(time.Now().Add(-time.Minute)),
		x509.NotAfter(time.Now().Add(24*time.Hour)),
		x509.KeyUsage(stdx509.KeyUsageDigitalSignature),
		x509.ExtKeyUsage([]stdx509.ExtKeyUsage{stdx509.ExtKeyUsageServerAuth}),
	)
	if err != nil {
		return nil, err
	}

	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		NextProtos:   []string{"h2"},
		Certificates: []tls.Certificate{*pair.Certificate},
	}, nil
}

// maintenanceCalls maps each method allowed in maintenance mode to the first Talos version that
// allows it.
var maintenanceCalls = map[string]string{
	"/cosi.resource.State/Get":                   "v1",
	"/cosi.resource.State/List":                  "v1",
	"/cosi.resource.State/Watch":                 "v1",
	"/machine.MachineService/ApplyConfiguration": "v1",
	"/storage.StorageService/BlockDeviceWipe":    "v1",
	"/storage.StorageService/Disks":              "v1",
	"/machine.MachineService/Version":            "v1.13",
	"/machine.MachineService/ServiceList":        "v1.13",
	"/machine.MachineService/Dmesg":              "v1.13",
	"/machine.MachineService/Events":             "v1.13",
	"/machine.MachineService/Logs":               "v1.13",
}

// route sends a call to the nodes that its metadata names, as Talos's apid does.
func (t *runningTalos) route(
	ctx context.Context, method string,
) (proxy.Mode, []proxy.Backend, error) {
	md, _ := metadata.FromIncomingContext(ctx)

	if t.config() == nil {
		if since, ok := maintenanceCalls[method]; !ok || !t.talosAtLeast(since) {
			return 0, nil, errNotAuthorized
		}

		md = nil // maintenance mode does not forward calls
	} else if !isAuthorized(ctx, method) {
		return 0, nil, errNotAuthorized
	}

	if targets := md.Get("nodes"); len(targets) > 0 {
		var all []proxy.Backend
		for _, address := range targets {
			all = append(all, target{t, address})
		}

		return proxy.One2Many, all, nil
	}

	address := t.Address.String()
	if requested := md.Get("node"); len(requested) > 0 {
		address = requested[0]
	}

	return proxy.One2One, []proxy.Backend{target{t, address}}, nil
}

// hasAddress reports whether a call for an address is meant for this node. A machine listens on one
// loopback address only, so machine.certSANs stands in for the other addresses of a real one.
func (t *runningTalos) hasAddress(address string) bool {
	cfg := t.config()

	return address == t.Address.String() ||
		cfg != nil && !strings.HasPrefix(address, "127.") &&
			slices.Contains(cfg.Machine().Security().CertSANs(), address)
}

// target is a proxy backend: the node that a call is for, as seen from the node that received it.
type target struct {
	from    *runningTalos
	address string
}

func (t target) String() string { return t.address }

// GetConnection returns a connection to the node, or the network or TLS error that apid would give.
func (t target) GetConnection(
	ctx context.Context, _ string,
) (context.Context, *grpc.ClientConn, error) {
	ctx = withClientMetadata(ctx)

	if t.from.hasAddress(t.address) {
		return ctx, t.from.localConn, nil
	}

	if !t.from.isControlPlane() {
		return ctx, nil, status.Error(codes.PermissionDenied, "no request forwarding")
	}

	for _, m := range t.from.lab.Machines() {
		other := m.currentTalos()
		if other == nil || !other.hasAddress(t.address) || !other.isReachable() {
			continue
		}

		if !other.firewallAllows(t.from.Address) {
			return ctx, nil, status.Errorf(codes.Unavailable,
				`connection error: desc = "transport: Error while dialing: `+
					`dial tcp %s:%d: i/o timeout"`,
				t.address, constants.ApidPort)
		}

		if !sameCluster(t.from.config(), other.config()) {
			return ctx, nil, status.Error(codes.Unavailable,
				`connection error: desc = "transport: authentication handshake failed: `+
					`tls: failed to verify certificate: `+
					`x509: certificate signed by unknown authority"`)
		}

		return ctx, other.localConn, nil
	}

	return ctx, nil, status.Errorf(codes.Unavailable,
		`connection error: desc = "transport: Error while dialing: `+
			`dial tcp %s:%d: connect: connection refused"`,
		t.address, constants.ApidPort)
}

// AppendInfo labels a response with the node that it came from.
func (t target) AppendInfo(isStream bool, response []byte) ([]byte, error) {
	return withMetadata(response, isStream, &common.Metadata{Hostname: t.address})
}

// BuildError encodes one node's error as a response, for calls that address several nodes.
func (t target) BuildError(isStream bool, err error) ([]byte, error) {
	return withMetadata(nil, isStream, &common.Metadata{
		Hostname: t.address, Error: err.Error(), Status: status.Convert(err).Proto(),
	})
}

// withMetadata adds metadata to an encoded response, relying on protobuf merging concatenated
// messages. A unary response wraps its message in repeated field 1, so that is unwrapped first.
func withMetadata(response []byte, isStream bool, from *common.Metadata) ([]byte, error) {
	added, err := proto.Marshal(&common.Empty{Metadata: from})
	if err != nil || isStream {
		return append(response, added...), err
	}

	var message []byte
	if _, _, tagLength := protowire.ConsumeTag(response); tagLength > 0 {
		message, _ = protowire.ConsumeBytes(response[tagLength:])
	}

	return protowire.AppendBytes(
		protowire.AppendTag(nil, 1, protowire.BytesType), append(slices.Clone(message), added...),
	), nil
}

func (t *runningTalos) isServerStream(method string) bool {
	service, name, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")

	return slices.ContainsFunc(
		t.localServer.GetServiceInfo()[service].Methods,
		func(m grpc.MethodInfo) bool { return m.Name == name && m.IsServerStream },
	)
}
