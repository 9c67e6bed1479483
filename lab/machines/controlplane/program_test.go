package controlplane

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyConsecutiveFailedChecksMakeAProgramUnhealthy(t *testing.T) {
	p := &program{}
	passed, failed := error(nil), context.DeadlineExceeded

	for i, check := range []struct {
		result  error
		healthy bool
	}{
		{failed, false}, {passed, true},
		{failed, true}, {failed, true}, {passed, true},
		{failed, true}, {failed, true}, {failed, false}, {passed, true},
	} {
		p.recordCheck(check.result)
		require.Equal(t, check.healthy, p.status.Healthy, "after check %d", i+1)
	}
}
