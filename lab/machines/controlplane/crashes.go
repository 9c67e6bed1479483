package controlplane

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"sync"
)

// crashLoopThreshold is the number of exits that counts as a crash loop. It allows for an etcd
// member that needs a few attempts to join.
const crashLoopThreshold = 5

// crashes counts how often a program has exited since it was last healthy.
type crashes struct {
	mutex  sync.Mutex
	count  int
	reason string
}

func (c *crashes) record(reason string) {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	c.count++
	c.reason = reason
}

func (c *crashes) reset() {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	c.count = 0
}

func (c *crashes) looping() (reason string, isLooping bool) {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	return c.reason, c.count >= crashLoopThreshold
}

// CrashLoop describes a program that keeps exiting without becoming healthy.
type CrashLoop struct {
	Program string `json:"program"`
	Reason  string `json:"reason"`
}

// CrashLoop returns the first crash-looping program in start order, or nil.
func (c *ControlPlane) CrashLoop() *CrashLoop {
	programs := []*program{&c.etcd.program}
	for _, component := range c.components {
		programs = append(programs, &component.program)
	}

	for _, p := range programs {
		if reason, isLooping := p.crashes.looping(); isLooping {
			return &CrashLoop{Program: p.name, Reason: reason}
		}
	}

	return nil
}

// readTail returns enough of a log to include the line before a stack trace or a usage text.
func readTail(log *os.File) string {
	info, err := log.Stat()
	if err != nil {
		return err.Error()
	}

	tail := make([]byte, min(info.Size(), 64<<10))
	n, _ := log.ReadAt(tail, info.Size()-int64(len(tail))) // a partial read is still useful

	return string(tail[:n])
}

// exitReason finds the cause of an exit in a log. Kubernetes prints it last. etcd logs it as JSON,
// and may follow it with a stack trace or a usage text.
func exitReason(log string) string {
	lines := strings.Split(strings.TrimSpace(log), "\n")

	for _, line := range slices.Backward(lines) {
		if strings.HasPrefix(line, "flag provided but") ||
			strings.HasPrefix(line, "invalid value ") {
			return line
		}

		var entry struct{ Msg, Error string }
		if json.Unmarshal([]byte(line), &entry) == nil && entry.Error != "" {
			return entry.Msg + ": " + entry.Error
		}
	}

	last := lines[len(lines)-1]

	return last[max(0, len(last)-500):]
}
