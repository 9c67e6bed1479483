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
	"slices"
	"sync"
	"syscall"
	"time"
)

// State is the state of a Talos service.
type State string

// The subset of Talos's service states that the lab uses.
const (
	Preparing State = "Preparing"
	Waiting   State = "Waiting"
	Running   State = "Running"
	Finished  State = "Finished"
	Failed    State = "Failed"
)

const (
	pollPeriod = 250 * time.Millisecond
	// restartDelay is the wait before restarting a process that exited unexpectedly.
	restartDelay = 2 * time.Second
	// stopGrace is the time between SIGTERM and SIGKILL.
	stopGrace    = time.Second
	checkTimeout = 2 * time.Second
	// failureThreshold is the number of consecutive failed checks that make a healthy program
	// unhealthy. It is a kubelet's default. Talos checks etcd only once, but waits for 15 s.
	failureThreshold = 3
)

// errStopped is returned by a program's prepare function to keep the service Finished.
var errStopped = errors.New("stopped")

// Status describes a service or a static pod.
type Status struct {
	Name    string
	State   State
	Healthy bool
	// Unknown is true from the start of the process until its first health check.
	Unknown bool
	Message string
	// Pod is the static pod that the running process was started for.
	Pod Pod
	// PodStartedAt is when that pod first ran. Restarts counts the restarts since then.
	PodStartedAt time.Time
	Restarts     int
}

// PodHasStarted reports whether the static pod has run at least once since the node booted.
func (s Status) PodHasStarted() bool { return s.Pod.Name != "" }

// PodReady reports readiness as a kubelet would. Talos's API server pod has no probes, so it is
// ready whenever it runs.
func (s Status) PodReady() bool {
	return s.State == Running && (s.Healthy || s.Name == "kube-apiserver")
}

// goRuntimeSettings save about a tenth of a lab's CPU time. A lab runs a dozen mostly idle Go
// programs, which would each wake threads on every core and make post-quantum TLS handshakes.
var goRuntimeSettings = []string{"GOMAXPROCS=1", "GOGC=200", "GODEBUG=tlsmlkem=0"}

// command describes how to start a process.
type command struct {
	path      string
	arguments []string
	pod       Pod
}

// build returns an unstarted process that runs in dir, writes to log and stops with ctx.
func (c command) build(ctx context.Context, dir string, log *os.File) *exec.Cmd {
	process := exec.CommandContext(ctx, c.path, c.arguments...)
	process.Dir = dir
	// An unreachable proxy keeps requests, such as those to an OIDC issuer, off the real network.
	process.Env = append(slices.Clone(goRuntimeSettings), "PATH="+os.Getenv("PATH"),
		"HTTPS_PROXY=http://127.0.0.1:9", "HTTP_PROXY=http://127.0.0.1:9", "NO_PROXY=127.0.0.0/8")
	process.Stdout, process.Stderr = log, log
	process.Cancel = func() error { return process.Process.Signal(syscall.SIGTERM) }
	process.WaitDelay = stopGrace
	// The process dies with the simulator, and its own process group shields it from Ctrl-C.
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}

	return process
}

// program supervises a process: it checks its health, and restarts it when it exits.
type program struct {
	name   string
	logDir string
	// workDir is emptied before each start, so that a relative path in a flag leads nowhere.
	workDir string
	// prepare returns the command for each start, or an error that says what it is waiting for.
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
	// outdated is true if the process that runs, or is about to start, has to be replaced.
	outdated bool
	// failedChecks counts the health checks since the last one that passed.
	failedChecks int
}

func (p *program) currentStatus() Status {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	return p.status
}

func (p *program) setState(state State, message string) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	p.status.Name, p.status.State, p.status.Message = p.name, state, message
	p.status.Healthy, p.status.Unknown = false, false
}

func (p *program) run(ctx context.Context) {
	for delay := time.Duration(0); Sleep(ctx, delay); {
		delay = p.runOnce(ctx)
	}

	p.setState(Finished, "Service finished successfully")
}

// runOnce runs the process until it exits, and returns the delay before the next start.
func (p *program) runOnce(ctx context.Context) time.Duration {
	p.mutex.Lock()
	p.outdated = false
	p.mutex.Unlock()

	c, err := p.prepare(ctx)
	if errors.Is(err, errStopped) {
		p.setState(Finished, "Bootstrap requested")

		return pollPeriod
	}

	if err != nil {
		p.setState(Preparing, err.Error())

		return pollPeriod
	}

	if err := errors.Join(os.RemoveAll(p.workDir), os.MkdirAll(p.workDir, 0o700)); err != nil {
		p.setState(Failed, err.Error())

		return restartDelay
	}

	log, err := os.OpenFile(
		filepath.Join(p.logDir, p.name+".log"), os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600,
	)
	if err != nil {
		p.setState(Failed, err.Error())

		return restartDelay
	}
	defer log.Close()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	process := c.build(ctx, p.workDir, log)

	// Pdeathsig fires when the starting thread exits, so keep this one until the process is done.
	runtime.LockOSThread()

	defer runtime.UnlockOSThread()

	if err := process.Start(); err != nil {
		p.setState(Failed, err.Error())

		return restartDelay
	}

	p.setProcess(c, process.Process, cancel)

	go p.monitorHealth(ctx)

	err = process.Wait()
	stopped := ctx.Err() != nil

	cancel()
	p.setProcess(command{}, nil, nil)

	if stopped {
		p.crashes.reset()
		p.setState(Preparing, "Restarting")

		return 0
	}

	p.recordCrash(err, exitReason(readTail(log)))

	return restartDelay
}

// recordCrash marks the program as failed. The exit counts towards a crash loop only if an
// unhealthy dependency does not explain it.
func (p *program) recordCrash(err error, reason string) {
	p.setState(Failed, fmt.Sprintf("Process exited: %v: %s", err, reason))

	if p.dependency == nil || p.dependency.currentStatus().Healthy {
		p.crashes.record(reason)
	}
}

// setProcess records the running process, or nil after it has exited.
func (p *program) setProcess(c command, process *os.Process, restart context.CancelFunc) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	p.process, p.restart = process, restart
	if process == nil {
		return
	}

	since, restarts := p.status.PodStartedAt, p.status.Restarts+1
	if !maps.Equal(p.status.Pod.Annotations, c.pod.Annotations) {
		since, restarts = time.Now(), 0
	}

	p.status = Status{
		Name:    p.name,
		State:   Running,
		Unknown: true,
		Message: fmt.Sprintf("Started with PID %d", process.Pid),
		Pod:     c.pod,
	}
	p.status.PodStartedAt, p.status.Restarts = since, restarts
	p.signalPause()
	p.stopIfOutdated()
}

// stopIfOutdated asks an outdated process to exit. The caller holds p.mutex.
func (p *program) stopIfOutdated() {
	if p.outdated && p.restart != nil {
		p.restart()
	}
}

func (p *program) isStoppingOutdated() bool {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	return p.outdated && p.process != nil
}

// monitorHealth checks the running process periodically until ctx is canceled.
func (p *program) monitorHealth(ctx context.Context) {
	for delay := pollPeriod; Sleep(ctx, delay); {
		checkCtx, cancel := context.WithTimeout(ctx, checkTimeout)
		err := p.check(checkCtx)

		cancel()
		p.mutex.Lock()

		if ctx.Err() == nil {
			p.recordCheck(err)
		}
		p.mutex.Unlock()

		delay = pollPeriod
		if err == nil {
			delay = 2 * time.Second

			p.crashes.reset()
		}
	}
}

// recordCheck updates the status with a health check's result. The caller holds p.mutex.
func (p *program) recordCheck(err error) {
	p.status.Unknown = false

	if err == nil {
		p.failedChecks = 0
		p.status.Healthy, p.status.Message = true, "Health check successful"

		return
	}

	if p.failedChecks++; !p.status.Healthy || p.failedChecks >= failureThreshold {
		p.status.Healthy, p.status.Message = false, "Health check failed: "+err.Error()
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

// signalPause suspends or resumes the process to match p.paused. The caller holds p.mutex.
func (p *program) signalPause() {
	signal := syscall.SIGCONT
	if p.paused {
		signal = syscall.SIGSTOP
	}

	if p.process != nil {
		_ = p.process.Signal(signal) // it may have exited already
	}
}

// Sleep waits for duration. It returns false as soon as ctx is canceled.
func Sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(duration):
		return ctx.Err() == nil
	}
}
