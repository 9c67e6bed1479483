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
	"sync"
	"time"

	cosi "github.com/cosi-project/runtime/api/v1alpha1"
	cosiserver "github.com/cosi-project/runtime/pkg/state/protobuf/server"
	"github.com/siderolabs/crypto/x509"
	"github.com/siderolabs/grpc-proxy/proxy"
	"github.com/siderolabs/talos/pkg/machinery/api/cluster"
	"github.com/siderolabs/talos/pkg/machinery/api/common"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/api/storage"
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
)

// server answers the calls of Talos's API: each is a method in one of the files api_*.go. Others answer Unimplemented with their name.
type server struct {
	machine.UnimplementedMachineServiceServer
	cluster.UnimplementedClusterServiceServer
	storage.UnimplementedStorageServiceServer
	*boot
}

// serveLocally serves the node's API to this process: nodes forward calls to each other.
func (b *boot) serveLocally() error {
	b.inner = grpc.NewServer(grpc.MaxRecvMsgSize(constants.GRPCMaxMessageSize))
	s := &server{boot: b}

	machine.RegisterMachineServiceServer(b.inner, s)
	cluster.RegisterClusterServiceServer(b.inner, s)
	storage.RegisterStorageServiceServer(b.inner, s)
	cosi.RegisterStateServer(b.inner, cosiserver.NewState(b.state))

	if b.since("v1.13") { // on older nodes talosctl goes on with MachineService
		machine.RegisterImageServiceServer(b.inner, imageService{boot: b})
		machine.RegisterLifecycleServiceServer(b.inner, lifecycleService{boot: b})
	}

	listener := bufconn.Listen(1 << 20)
	go func() { _ = b.inner.Serve(listener) }() // it ends with Stop

	var err error

	b.local, err = grpc.NewClient("passthrough:///node", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(proxy.Codec()), grpc.MaxCallRecvMsgSize(constants.GRPCMaxMessageSize)))

	return err
}

// serveAPI answers at the machine's address while it can be reached.
func (b *boot) serveAPI(ctx context.Context) {
	for controlplane.Sleep(ctx, pollPeriod/4) {
		if !b.isReachable() {
			continue
		}

		listener, err := net.Listen("tcp", netip.AddrPortFrom(b.Address, constants.ApidPort).String())
		if err != nil {
			continue // the boot before is giving it back
		}

		outer := grpc.NewServer(
			grpc.Creds(credentials.NewTLS(&tls.Config{GetConfigForClient: b.tlsConfig, NextProtos: []string{"h2"}})),
			grpc.ForceServerCodecV2(proxy.Codec()), grpc.MaxRecvMsgSize(constants.GRPCMaxMessageSize),
			grpc.UnknownServiceHandler(proxy.TransparentHandler(b.route, proxy.WithStreamedDetector(b.answersStream))),
		)
		go func() { _ = outer.Serve(firewall{listener, b}) }() // it ends with Stop

		for controlplane.Sleep(ctx, pollPeriod/4) && b.isReachable() {
		}

		stop(outer)
	}
}

// stop gives calls a moment to end: whoever asked for a reboot still gets the answer.
func stop(s *grpc.Server) {
	timer := time.AfterFunc(pollPeriod, s.Stop)
	defer timer.Stop()

	s.GracefulStop()
}

func (b *boot) isReachable() bool {
	return !b.has("drop") && (b.config() == nil || b.machineCA() != nil)
}

// tlsConfig makes a certificate for each connection, so that it follows the machine config.
func (b *boot) tlsConfig(*tls.ClientHelloInfo) (*tls.Config, error) {
	served := &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"}}
	names := []x509.Option{x509.CommonName(b.Name)}
	ips := []net.IP{b.Address.AsSlice()}

	var (
		authority *x509.CertificateAuthority
		err       error
	)

	if cfg := b.config(); cfg == nil {
		authority, err = x509.NewSelfSignedCertificateAuthority()
	} else {
		ca := b.machineCA()
		if ca == nil {
			return nil, errors.New("no control plane node signs for this one")
		}

		authority, err = x509.NewCertificateAuthorityFromCertificateAndKey(ca)
		served.ClientAuth, served.ClientCAs = tls.RequireAndVerifyClientCert, stdx509.NewCertPool()

		for _, accepted := range machineCAs(cfg) {
			served.ClientCAs.AppendCertsFromPEM(accepted)
		}

		dns := []string{b.hostname()}

		for _, san := range cfg.Machine().Security().CertSANs() {
			if ip, err := netip.ParseAddr(san); err == nil {
				ips = append(ips, ip.AsSlice(), controlplane.Move(ip).AsSlice())
			} else {
				dns = append(dns, san)
			}
		}

		names = append(names, x509.DNSNames(dns))
	}

	if err != nil {
		return nil, err
	}

	pair, err := x509.NewKeyPair(authority, append(names, x509.IPAddresses(ips), x509.NotAfter(time.Now().Add(24*time.Hour)),
		x509.KeyUsage(stdx509.KeyUsageDigitalSignature), x509.ExtKeyUsage([]stdx509.ExtKeyUsage{stdx509.ExtKeyUsageServerAuth}))...)
	if err != nil {
		return nil, err
	}

	served.Certificates = []tls.Certificate{*pair.Certificate}

	return served, nil
}

// maintenanceCalls are answered to everybody, since the given version of Talos.
var maintenanceCalls = map[string]string{
	"/cosi.resource.State/Get": "v1", "/cosi.resource.State/List": "v1", "/cosi.resource.State/Watch": "v1",
	"/machine.MachineService/ApplyConfiguration": "v1", "/storage.StorageService/BlockDeviceWipe": "v1", "/storage.StorageService/Disks": "v1",
	"/machine.MachineService/Version": "v1.13", "/machine.MachineService/ServiceList": "v1.13", "/machine.MachineService/Dmesg": "v1.13",
	"/machine.MachineService/Events": "v1.13", "/machine.MachineService/Logs": "v1.13",
}

// route sends a call to the nodes that its metadata names, as Talos's apid does.
func (b *boot) route(ctx context.Context, method string) (proxy.Mode, []proxy.Backend, error) {
	md, _ := metadata.FromIncomingContext(ctx)

	if b.config() == nil {
		if since, ok := maintenanceCalls[method]; !ok || !b.since(since) {
			return 0, nil, status.Error(codes.PermissionDenied, "not authorized")
		}

		md = nil
	}

	if targets := md.Get("nodes"); len(targets) > 0 {
		var all []proxy.Backend
		for _, address := range targets {
			all = append(all, target{b, address})
		}

		return proxy.One2Many, all, nil
	}

	return proxy.One2One, []proxy.Backend{target{b, append(md.Get("node"), b.Address.String())[0]}}, nil
}

// hasAddress reports whether a call for an address is meant for this node. A machine listens on one
// loopback address only, so machine.certSANs stands in for the other addresses of a real one.
func (b *boot) hasAddress(address string) bool {
	cfg := b.config()

	return address == b.Address.String() ||
		cfg != nil && !strings.HasPrefix(address, "127.") && slices.Contains(cfg.Machine().Security().CertSANs(), address)
}

// target is a node that a call names.
type target struct {
	from    *boot
	address string
}

func (t target) String() string { return t.address }

// GetConnection reaches the node, or fails as the network or that node's certificate would have it.
func (t target) GetConnection(ctx context.Context, _ string) (context.Context, *grpc.ClientConn, error) {
	if t.from.hasAddress(t.address) {
		return ctx, t.from.local, nil
	}

	if !t.from.isControlPlane() {
		return ctx, nil, status.Error(codes.PermissionDenied, "no request forwarding")
	}

	for _, m := range t.from.lab.Machines() {
		other := m.booted()
		if other == nil || !other.hasAddress(t.address) || !other.isReachable() {
			continue
		}

		if !other.admits(t.from.Address) {
			return ctx, nil, status.Errorf(codes.Unavailable,
				`connection error: desc = "transport: Error while dialing: dial tcp %s:%d: i/o timeout"`,
				t.address, constants.ApidPort)
		}

		if !sameCluster(t.from.config(), other.config()) {
			return ctx, nil, status.Error(codes.Unavailable, `connection error: desc = "transport: authentication handshake failed: `+
				`tls: failed to verify certificate: x509: certificate signed by unknown authority"`)
		}

		return ctx, other.local, nil
	}

	return ctx, nil, status.Errorf(codes.Unavailable, `connection error: desc = "transport: Error while dialing: dial tcp %s:%d: connect: connection refused"`,
		t.address, constants.ApidPort)
}

// AppendInfo says in an answer which node it is from. An answer that is no stream is a list of one.
func (t target) AppendInfo(isStream bool, answer []byte) ([]byte, error) {
	return withNode(answer, isStream, &common.Metadata{Hostname: t.address})
}

// BuildError makes an answer of an error, when several nodes were asked.
func (t target) BuildError(isStream bool, err error) ([]byte, error) {
	return withNode(nil, isStream, &common.Metadata{Hostname: t.address, Error: err.Error(), Status: status.Convert(err).Proto()})
}

func withNode(answer []byte, isStream bool, from *common.Metadata) ([]byte, error) {
	added, err := proto.Marshal(&common.Empty{Metadata: from})
	if err != nil || isStream {
		return append(answer, added...), err
	}

	var message []byte
	if _, _, tag := protowire.ConsumeTag(answer); tag > 0 {
		message, _ = protowire.ConsumeBytes(answer[tag:])
	}

	return protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), append(slices.Clone(message), added...)), nil
}

func (b *boot) answersStream(method string) bool {
	service, name, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")

	return slices.ContainsFunc(b.inner.GetServiceInfo()[service].Methods, func(m grpc.MethodInfo) bool { return m.Name == name && m.IsServerStream })
}

// events goes to all clients that listen at the time.
type events struct {
	mutex    sync.Mutex
	watchers map[chan *machine.Event]bool
}

func (e *events) publish(actor string, payload proto.Message) {
	value, err := proto.Marshal(payload)
	if err != nil {
		return
	}

	event := &machine.Event{ActorId: actor, Data: anyOf("talos/runtime/"+string(payload.ProtoReflect().Descriptor().FullName()), value)}

	e.mutex.Lock()
	defer e.mutex.Unlock()

	for watcher := range e.watchers {
		select {
		case watcher <- event:
		default: // it reads no more
		}
	}
}

func (e *events) watch() (watcher chan *machine.Event, stop func()) {
	watcher = make(chan *machine.Event, 100)

	e.mutex.Lock()
	defer e.mutex.Unlock()

	if e.watchers == nil {
		e.watchers = map[chan *machine.Event]bool{}
	}

	e.watchers[watcher] = true

	return watcher, func() {
		e.mutex.Lock()
		defer e.mutex.Unlock()

		delete(e.watchers, watcher)
	}
}
