// Package owner keeps the computer's other users away from the simulator's sockets. Every user can
// connect to a loopback port, and neither maintenance mode nor Image Factory has authentication.
package owner

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"net"
	"net/netip"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Listen is like [net.Listen] for a Unix socket or an IPv4 loopback address, but accepts only the
// clients that run as the same user. It closes other connections before it reads from them.
func Listen(network, address string) (net.Listener, error) {
	inner, err := net.Listen(network, address)
	if err != nil {
		return nil, err
	}

	return listener{inner, uint32(os.Geteuid())}, nil
}

type listener struct {
	net.Listener

	uid uint32
}

// errClosed means that the client has closed its socket, as a port probe does.
var errClosed = errors.New("the client has closed the connection")

func (l listener) Accept() (net.Conn, error) {
	for {
		connection, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}

		switch uid, err := clientUID(connection); {
		case errors.Is(err, errClosed):
		case err != nil:
			log.Printf("%s: refused a client whose user is unknown: %v", l.Addr(), err)
		case uid != l.uid:
			log.Printf("%s: refused user %d, who did not start this lab", l.Addr(), uid)
		default:
			return connection, nil
		}

		_ = connection.Close()
	}
}

func clientUID(connection net.Conn) (uint32, error) {
	if socket, ok := connection.(*net.UnixConn); ok {
		return unixClientUID(socket)
	}

	client, clientErr := netip.ParseAddrPort(connection.RemoteAddr().String())
	server, serverErr := netip.ParseAddrPort(connection.LocalAddr().String())

	if err := errors.Join(clientErr, serverErr); err != nil {
		return 0, err
	}

	return tcpClientUID(client, server)
}

func unixClientUID(socket *net.UnixConn) (uint32, error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0, err
	}

	var (
		credentials *unix.Ucred
		readErr     error
	)

	err = raw.Control(func(fd uintptr) {
		credentials, readErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	if err := errors.Join(err, readErr); err != nil {
		return 0, err
	}

	return credentials.Uid, nil
}

// socketID, diagRequest and diagResponse are inet_diag_sockid, inet_diag_req_v2 and inet_diag_msg.
// Ports and addresses are in network byte order. See sock_diag(7).
type (
	socketID struct {
		SourcePort, DestinationPort [2]byte
		Source, Destination         [16]byte
		Interface                   uint32
		Cookie                      uint64
	}
	diagRequest struct {
		Header                          unix.NlMsghdr
		Family, Protocol, Extensions, _ uint8
		States                          uint32
		ID                              socketID
	}
	diagResponse struct {
		Family, State, Timer, Retransmits          uint8
		ID                                         socketID
		Expires, ReadQueue, WriteQueue, UID, Inode uint32
	}
)

// tcpClientUID asks the kernel who owns the client's end of a local connection. /proc/net/tcp has
// the same data, but can skip a socket while others are opened or closed.
func tcpClientUID(client, server netip.AddrPort) (uint32, error) {
	id := socketID{Cookie: ^uint64(0)} // INET_DIAG_NOCOOKIE
	binary.BigEndian.PutUint16(id.SourcePort[:], client.Port())
	binary.BigEndian.PutUint16(id.DestinationPort[:], server.Port())
	copy(id.Source[:], client.Addr().AsSlice())
	copy(id.Destination[:], server.Addr().AsSlice())

	socket, err := findSocket(id)

	switch {
	case errors.Is(err, unix.ENOENT):
		return 0, errClosed
	case err != nil:
		return 0, fmt.Errorf("the kernel's sock_diag interface: %w", err)
	// The kernel may report a closed socket as root's. Once it is gone, a listener on its port
	// matches instead.
	case socket.Inode == 0 || socket.ID.DestinationPort != id.DestinationPort:
		return 0, errClosed
	default:
		return socket.UID, nil
	}
}

func findSocket(id socketID) (socket diagResponse, err error) {
	request := diagRequest{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, ID: id}
	request.Header = unix.NlMsghdr{
		Len:   uint32(binary.Size(request)),
		Type:  unix.SOCK_DIAG_BY_FAMILY,
		Flags: unix.NLM_F_REQUEST,
	}

	fd, err := unix.Socket(
		unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG,
	)
	if err != nil {
		return socket, err
	}

	kernel := os.NewFile(uintptr(fd), "netlink")
	defer kernel.Close()

	if err := binary.Write(kernel, binary.NativeEndian, request); err != nil {
		return socket, err
	}

	answer := make([]byte, os.Getpagesize())

	size, err := kernel.Read(answer)
	if err != nil {
		return socket, err
	}

	messages, err := syscall.ParseNetlinkMessage(answer[:size])
	if err != nil || len(messages) == 0 {
		return socket, errors.Join(err, unix.EBADMSG)
	}

	if messages[0].Header.Type == unix.NLMSG_ERROR {
		return socket, unix.Errno(-int32(binary.NativeEndian.Uint32(messages[0].Data)))
	}

	_, err = binary.Decode(messages[0].Data, binary.NativeEndian, &socket)

	return socket, err
}
