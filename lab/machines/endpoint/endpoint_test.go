package endpoint

import (
	"context"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"phoebe.dev/lab/machines/controlplane"
)

func TestAFailedReadKeepsTheLoadBalancers(t *testing.T) {
	controller := &serviceController{
		routes: routeTable{netip.MustParseAddrPort("127.6.0.8:6443"): nil},
	}
	slow := Backend{
		NewClient: func() (*controlplane.Client, error) { return nil, context.DeadlineExceeded },
	}

	require.Error(t, controller.sync(t.Context(), []Backend{slow}))
	require.Len(t, controller.routes, 1)
}
