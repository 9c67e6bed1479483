package controlplane

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"
)

// State is a service's state, in Talos's words.
type State string

// Talos's states that services have here.
const (
	Preparing State = "Preparing"
	Waiting   State = "Waiting"
	Running   State = "Running"
	Finished  State = "Finished"
	Failed    State = "Failed"
)

const (
	pollPeriod = 250 * time.Millisecond
	// restartPause is how long a program that ended by itself stays so.
	restartPause = 2 * time.Second
	// stopGrace is how long a program may take to end before it is killed.
	stopGrace    = time.Second
	checkTimeout = 2 * time.Second
)

var errStopped = errors.New("stopped")

// Status tells how a service or a static pod is.
type Status struct {
	Name    string
	State   State
	Healthy bool
	// Unknown: it runs, and its health was not checked yet.
	Unknown bool
	Message string
	// Pod is the static pod that the running process was started for.
	Pod Pod
	// PodStarted is when that pod first ran, and Restarts how often it was started again since.
	PodStarted time.Time
	Restarts   int
}

// PodReady is the kubelet's view. Talos's API server has no probes: it is ready while it runs.
func (s Status) PodReady() bool {
	return s.State == Running && (s.Healthy || s.Name == "kube-apiserver")
}

// command is what a program is started with.
type command struct {
	path           string
	arguments, env []string
	pod            Pod
}

// program keeps a process running: it starts it again when it has ended.
type program struct {
	name   string
	logDir string
	// prepare makes the command for each start; its error says what the program waits for.
	prepare func(context.Context) (command, error)
	check   func(context.Context) error
	// dependency is the program without which this one cannot start; nil for none.
	dependency *program

	mutex   sync.Mutex
	status  Status
	restart context.CancelFunc
	process *os.Process
	paused  bool
	crashes crashes
}

func (p *program) get() Status {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	return p.status
}

func (p *program) set(state State, message string) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	p.status.Name, p.status.State, p.status.Message = p.name, state, message
	p.status.Healthy, p.status.Unknown = false, false
}

func (p *program) run(ctx context.Context) {
	for pause := time.Duration(0); Sleep(ctx, pause); {
		pause = p.runOnce(ctx)
	}

	p.set(Finished, "Service finished successfully")
}

// runOnce runs the program until it ends, and returns how long to wait before the next start.
func (p *program) runOnce(ctx context.Context) time.Duration {
	c, err := p.prepare(ctx)
	if errors.Is(err, errStopped) {
		p.set(Finished, "Bootstrap requested")

		return pollPeriod
	}

	if err != nil {
		p.set(Preparing, err.Error())

		return pollPeriod
	}

	log, err := os.OpenFile(filepath.Join(p.logDir, p.name+".log"), os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err != nil {
		p.set(Failed, err.Error())

		return restartPause
	}
	defer log.Close()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	process := exec.CommandContext(ctx, c.path, c.arguments...)
	// Nothing is to reach the owner's network, such as an OIDC issuer. Loopback addresses need no proxy.
	process.Env = append(c.env, "PATH="+os.Getenv("PATH"), "HTTPS_PROXY=http://127.0.0.1:9", "HTTP_PROXY=http://127.0.0.1:9", "NO_PROXY=127.0.0.0/8")
	process.Stdout, process.Stderr = log, log
	process.Cancel = func() error { return process.Process.Signal(syscall.SIGTERM) }
	process.WaitDelay = stopGrace
	// It ends with this program, and a Ctrl-C in a terminal does not reach it.
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}

	// The kernel kills the process when the thread ends that started it: this one stays until then.
	runtime.LockOSThread()

	defer runtime.UnlockOSThread()

	if err := process.Start(); err != nil {
		p.set(Failed, err.Error())

		return restartPause
	}

	p.started(c, process.Process, cancel)

	go p.watch(ctx)

	err = process.Wait()
	stopped := ctx.Err() != nil

	cancel()
	p.started(command{}, nil, nil)

	if stopped {
		p.crashes.reset()
		p.set(Preparing, "Stopped, to be started again")

		return 0
	}

	reason := exitReason(readTail(log))
	p.set(Failed, fmt.Sprintf("Process ended: %v: %s", err, reason))

	if p.dependency == nil || p.dependency.get().Healthy {
		p.crashes.record(reason)
	}

	return restartPause
}

// started notes the process that runs now; nil for none.
func (p *program) started(c command, process *os.Process, restart context.CancelFunc) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	p.process, p.restart = process, restart
	if process == nil {
		return
	}

	since, restarts := p.status.PodStarted, p.status.Restarts+1
	if !maps.Equal(p.status.Pod.Annotations, c.pod.Annotations) {
		since, restarts = time.Now(), 0
	}

	p.status = Status{Name: p.name, State: Running, Unknown: true, Message: fmt.Sprintf("Started with PID %d", process.Pid), Pod: c.pod}
	p.status.PodStarted, p.status.Restarts = since, restarts
	p.signalPause()
}

// watch checks the health of the running process until ctx ends.
func (p *program) watch(ctx context.Context) {
	for pause := pollPeriod; Sleep(ctx, pause); {
		limited, cancel := context.WithTimeout(ctx, checkTimeout)
		err := p.check(limited)

		cancel()
		p.mutex.Lock()

		if ctx.Err() == nil {
			p.status.Healthy, p.status.Unknown, p.status.Message = err == nil, false, "Health check successful"
			if err != nil {
				p.status.Message = "Health check failed: " + err.Error()
			}
		}
		p.mutex.Unlock()

		pause = pollPeriod
		if err == nil {
			pause = 2 * time.Second

			p.crashes.reset()
		}
	}
}

func (p *program) pause(paused bool) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	if p.paused != paused {
		p.paused = paused
		p.signalPause()
	}
}

func (p *program) signalPause() {
	signal := syscall.SIGCONT
	if p.paused {
		signal = syscall.SIGSTOP
	}

	if p.process != nil {
		_ = p.process.Signal(signal) // it may have ended by itself
	}
}

// Sleep waits; it returns false when ctx has ended.
func Sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(duration):
		return ctx.Err() == nil
	}
}
