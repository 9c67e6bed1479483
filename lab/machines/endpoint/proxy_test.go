package endpoint

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestProxyListensOnLoopbackOnly(t *testing.T) {
	for address, listens := range map[string]bool{"[::]:0": false, "127.0.0.1:0": true} {
		p := &proxy{address: netip.MustParseAddrPort(address)}
		p.setServers([]netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:6443")})
		require.Equal(t, listens, p.listener != nil, address)
		p.setServers(nil)
	}
}
