package controlplane

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestExitReasonSkipsUsageTextAndStackTraces(t *testing.T) {
	for want, log := range map[string]string{
		"Error: unknown flag: --x":          "Usage:\n\nError: unknown flag: --x\n",
		"flag provided but not defined: -x": "flag provided but not defined: -x\nUsage:\n  etcd\n",
		"Failed to validate schema: too new": `{"msg":"Failed to validate schema",` +
			`"error":"too new"}` +
			"\ngoroutine 1 [running]:\n",
	} {
		require.Equal(t, want, exitReason(log))
	}
}

func TestCrashesCountOnlyWhileTheDependencyIsHealthy(t *testing.T) {
	for _, healthy := range []bool{true, false} {
		p := &program{
			name:       "crashing",
			logDir:     t.TempDir(),
			workDir:    t.TempDir(),
			dependency: &program{status: Status{Healthy: healthy}},
			check:      func(context.Context) error { return errors.New("unhealthy") },
			prepare: func(context.Context) (command, error) {
				return command{path: "/bin/sh", arguments: []string{"-c", "exit 1"}}, nil
			},
		}
		for range crashLoopThreshold {
			p.runOnce(t.Context())
		}

		_, isLooping := p.crashes.looping()
		require.Equal(t, healthy, isLooping)
	}
}
