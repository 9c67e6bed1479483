package endpoint

import (
	"io"
	"log"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"phoebe.dev/lab/machines/owner"
)

const dialTimeout = 2 * time.Second

// proxy forwards TCP connections to API servers. It listens only while it has at least one.
type proxy struct {
	address netip.AddrPort

	mutex    sync.Mutex
	listener net.Listener
	servers  []netip.AddrPort
	open     map[net.Conn]netip.AddrPort // the server of each client connection
}

// setServers replaces the list of servers, and closes connections to those that were removed.
func (p *proxy) setServers(servers []netip.AddrPort) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	if !p.address.Addr().IsLoopback() { // an IPv6 address, which has no counterpart in the lab
		return
	}

	p.servers = servers
	for connection, server := range p.open {
		if !slices.Contains(servers, server) {
			_ = connection.Close()
		}
	}

	switch {
	case len(servers) == 0 && p.listener != nil:
		_ = p.listener.Close()
		p.listener = nil

		log.Printf("%s: stopped forwarding", p.address)
	case len(servers) > 0 && p.listener == nil:
		listener, err := owner.Listen("tcp", p.address.String())
		if err != nil { // the machines keep running, as with a broken load balancer
			log.Printf("%s: %v", p.address, err)

			return
		}

		p.listener = listener

		log.Printf("%s: forwarding to %v", p.address, servers)

		go p.accept(listener)
	}
}

func (p *proxy) accept(listener net.Listener) {
	for {
		connection, err := listener.Accept()
		if err != nil {
			return // it was closed
		}

		go p.forward(connection)
	}
}

// forward connects a client to the first server that accepts the connection.
func (p *proxy) forward(client net.Conn) {
	defer client.Close()

	p.mutex.Lock()
	servers := p.servers
	p.mutex.Unlock()

	for _, server := range servers {
		upstream, err := net.DialTimeout("tcp", server.String(), dialTimeout)
		if err != nil {
			continue
		}

		p.mutex.Lock()
		p.open[client] = server
		p.mutex.Unlock()

		go func() {
			defer upstream.Close()

			_, _ = io.Copy(upstream, client) // when either side closes, both are closed
		}()

		_, _ = io.Copy(client, upstream)

		p.mutex.Lock()
		delete(p.open, client)
		p.mutex.Unlock()

		return
	}
}
