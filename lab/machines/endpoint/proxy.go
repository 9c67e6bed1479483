package endpoint

import (
	"io"
	"log"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const dialTimeout = 2 * time.Second

// proxy forwards TCP connections at an address to API servers. It listens only while there are any.
type proxy struct {
	at netip.AddrPort

	mutex    sync.Mutex
	listener net.Listener
	servers  []netip.AddrPort
	open     map[net.Conn]netip.AddrPort
}

// serve forwards to these servers from now on. Connections to others end, as when the address is no longer announced.
func (p *proxy) serve(servers []netip.AddrPort) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	if !p.at.Addr().IsLoopback() { // an IPv6 address, which has no counterpart in the lab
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

		log.Printf("%s no longer answers", p.at)
	case len(servers) > 0 && p.listener == nil:
		listener, err := net.Listen("tcp", p.at.String())
		if err != nil { // machines go on without it, as behind a broken load balancer
			log.Printf("%s: %v", p.at, err)

			return
		}

		p.listener = listener

		log.Printf("%s answers, by %v", p.at, servers)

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

// forward joins a connection to the first server that takes it.
func (p *proxy) forward(from net.Conn) {
	defer from.Close()

	p.mutex.Lock()
	servers := p.servers
	p.mutex.Unlock()

	for _, server := range servers {
		to, err := net.DialTimeout("tcp", server.String(), dialTimeout)
		if err != nil {
			continue
		}

		p.mutex.Lock()
		p.open[from] = server
		p.mutex.Unlock()

		go func() {
			defer to.Close()

			_, _ = io.Copy(to, from) // either side's end ends both
		}()

		_, _ = io.Copy(from, to)

		p.mutex.Lock()
		delete(p.open, from)
		p.mutex.Unlock()

		return
	}
}
