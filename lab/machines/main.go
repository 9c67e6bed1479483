// Command machines simulates a lab's Talos machines, Image Factory and cluster endpoint.
//
// Usage:
//
//	machines <folder>           run the lab in <folder>/lab.json, with an API on control.sock
//	machines run <path> [args]  run a program that receives SIGINT when its parent exits
//	machines                    list the faults that can be injected
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/mod/semver"
	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"

	"phoebe.dev/lab/machines/endpoint"
	"phoebe.dev/lab/machines/factory"
	"phoebe.dev/lab/machines/machine"
	"phoebe.dev/lab/machines/owner"
)

// labConfig is the part of lab.json that the simulator reads.
type labConfig struct {
	// Factory is the host:port on which the simulated Image Factory listens.
	Factory string
	// Tools is the folder of cached executables.
	Tools string
	// Build is the command that downloads or builds Kubernetes. The version is appended to it.
	Build    []string
	Machines []struct {
		machine.Options

		Off bool // keep it powered off, because the Pulumi stack does not declare it
	}
}

func main() {
	// The kernel signals child processes when the thread that started them exits, so keep it alive.
	runtime.LockOSThread()

	if len(os.Args) > 2 && os.Args[1] == "run" {
		err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGINT), 0, 0, 0)
		log.Fatal(errors.Join(err, unix.Exec(os.Args[2], os.Args[2:], os.Environ())))
	}

	if len(os.Args) != 2 {
		for _, kind := range machine.Faults {
			fmt.Printf("  %-17s %s\n", kind.Name, kind.Description)
		}

		return
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if err := serve(ctx, os.Args[1]); err != nil {
		fmt.Print(err) // the parent process reads startup errors from standard output
		log.Fatal(err)
	}
}

// simulator is a running lab.
type simulator struct {
	folder   string
	config   labConfig // as read at startup
	machines *machine.Lab
	builds   singleflight.Group

	mutex sync.Mutex
	isOff map[string]bool // each machine's Off setting at the last refresh
}

func newSimulator(folder string, config labConfig, images *factory.Factory) *simulator {
	s := &simulator{folder: folder, config: config, isOff: map[string]bool{}}
	s.machines = machine.NewLab(machine.LabOptions{
		Dir:              filepath.Join(folder, "machines"),
		EnsureKubernetes: s.ensureKubernetes,
		Factory:          images,
		Log:              log.Printf,
	})

	return s
}

// serve runs the lab in folder until ctx is canceled or a client stops it.
func serve(ctx context.Context, folder string) error {
	config, err := readConfig(folder)
	if err != nil {
		return err
	}

	images := &factory.Factory{Dir: filepath.Join(folder, "factory"), Host: config.Factory}
	s := newSimulator(folder, config, images)

	listener, err := listen("tcp4", config.Factory)
	if err != nil {
		return fmt.Errorf("the Image Factory cannot listen: %w", err)
	}

	// A socket's path is limited to 107 bytes, so it is named through a descriptor of its folder.
	directory, err := os.Open(folder)
	if err != nil {
		return err
	}
	defer directory.Close()

	socket := fmt.Sprintf("/proc/self/fd/%d/control.sock", directory.Fd())
	_ = os.Remove(socket) // left behind if the previous simulator was killed

	control, err := listen("unix", socket)
	if err != nil {
		return err
	}

	defer func() {
		s.machines.Close()
		_ = control.Close() // last, because the lab counts as running until then
	}()

	if err := s.refresh(); err != nil {
		return err
	}

	ctx, shutdown := context.WithCancel(ctx)
	defer shutdown()

	go endpoint.Serve(ctx, s.backends)
	go func() { _ = http.Serve(listener, images.Handler()) }()
	go func() { _ = http.Serve(control, s.controlHandler(shutdown)) }()

	// LAB_OWNER is the PID of a process, such as a test, that the lab must not outlive.
	if pid, err := strconv.Atoi(os.Getenv("LAB_OWNER")); err == nil {
		go afterProcessExit(pid, shutdown)
	}

	log.Printf("ready: Image Factory at %s", config.Factory)

	_ = os.Stdout.Close() // signals readiness to the parent process

	<-ctx.Done()

	return nil
}

func afterProcessExit(pid int, callback func()) {
	for unix.Kill(pid, 0) == nil {
		time.Sleep(time.Second)
	}

	callback()
}

func readConfig(folder string) (config labConfig, err error) {
	text, err := os.ReadFile(filepath.Join(folder, "lab.json"))
	if err != nil {
		return config, err
	}

	return config, json.Unmarshal(text, &config)
}

// listen retries for five seconds, because a lab that was just killed may still hold the address.
func listen(network, address string) (listener net.Listener, err error) {
	for range 50 {
		if listener, err = owner.Listen(network, address); !errors.Is(err, syscall.EADDRINUSE) {
			return listener, err
		}

		time.Sleep(100 * time.Millisecond)
	}

	return nil, fmt.Errorf("%s is in use by another program, possibly another lab: "+
		"find it with `ss -ltnp`, stop it and try again", address)
}

// refresh rereads lab.json, adds new machines, and powers existing ones on or off.
func (s *simulator) refresh() error {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	lab, err := readConfig(s.folder)
	if err != nil {
		return err
	}

	for _, spec := range lab.Machines {
		m := s.findMachine(spec.Name)

		switch {
		case m != nil && m.Address != spec.Address:
			return fmt.Errorf(
				"machine %s is at %s in this lab and cannot move to %s while it runs: "+
					"run `npm run lab -- stop` first", spec.Name, m.Address, spec.Address,
			)
		case m == nil && !spec.Off:
			if err := s.addMachine(spec.Options); err != nil {
				return fmt.Errorf("machine %s: %w", spec.Name, err)
			}
		case m != nil && spec.Off != s.isOff[spec.Name]:
			// Act only on a change, so that a machine that the user powered off stays off.
			power := machine.FaultOn
			if spec.Off {
				power = machine.FaultOff
			}

			if err := m.InjectFault(power); err != nil {
				return err
			}
		}

		s.isOff[spec.Name] = spec.Off
	}

	return nil
}

// addMachine checks that a machine's ports are free, and powers it on.
func (s *simulator) addMachine(options machine.Options) error {
	for _, port := range []uint16{50000, 6443, 2379, 2380} { // Talos, Kubernetes and etcd
		listener, err := listen("tcp", netip.AddrPortFrom(options.Address, port).String())
		if err != nil {
			return err
		}

		_ = listener.Close()
	}

	_, err := s.machines.Add(options)

	return err
}

func (s *simulator) findMachine(name string) *machine.Machine {
	all := s.machines.Machines()
	if i := slices.IndexFunc(all, func(m *machine.Machine) bool { return m.Name == name }); i >= 0 {
		return all[i]
	}

	return nil
}

func (s *simulator) backends() []endpoint.Backend {
	var all []endpoint.Backend
	for _, m := range s.machines.Machines() {
		all = append(all, m.Backend())
	}

	return all
}

// ensureKubernetes returns the folder of a Kubernetes version's executables, and downloads or
// builds them if necessary. Concurrent callers share one build.
func (s *simulator) ensureKubernetes(ctx context.Context, version string) (string, error) {
	// The version is an image tag from a machine config, and becomes a path and an argument.
	if !semver.IsValid(version) {
		return "", fmt.Errorf("%q is not a version of Kubernetes", version)
	}

	folder := filepath.Join(s.config.Tools, "kubernetes-"+version)
	if _, err := os.Stat(filepath.Join(folder, "kubectl")); err == nil { // kubectl is written last
		return folder, nil
	}

	build := s.builds.DoChan(version, func() (any, error) {
		log.Printf("getting Kubernetes %s", version)

		args := append(slices.Clone(s.config.Build[1:]), version)
		out, err := exec.Command(s.config.Build[0], args...).CombinedOutput()
		if err != nil {
			lines := strings.Split(strings.TrimSpace(string(out)), "\n")
			err = errors.New(cmp.Or(lines[len(lines)-1], err.Error()))

			log.Printf("getting Kubernetes %s: %s", version, out)
		}

		return nil, err
	})
	select {
	case result := <-build:
		return folder, result.Err
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}

// controlHandler serves the HTTP API that `npm run lab` calls.
func (s *simulator) controlHandler(shutdown func()) http.Handler {
	mux := http.NewServeMux()
	respond := func(w http.ResponseWriter, err error) {
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	}

	mux.HandleFunc("GET /machines", func(w http.ResponseWriter, _ *http.Request) {
		snapshots := []machine.Snapshot{}
		for _, m := range s.machines.Machines() {
			snapshots = append(snapshots, m.Snapshot())
		}

		_ = json.NewEncoder(w).Encode(snapshots)
	})
	mux.HandleFunc("POST /machines/{name}/{fault}", func(w http.ResponseWriter, r *http.Request) {
		m := s.findMachine(r.PathValue("name"))
		if m == nil {
			http.Error(w, r.PathValue("name")+": the lab has no such machine", http.StatusNotFound)

			return
		}

		respond(w, m.InjectFault(machine.Fault(r.PathValue("fault"))))
	})
	mux.HandleFunc("POST /refresh", func(w http.ResponseWriter, _ *http.Request) {
		respond(w, s.refresh())
	})
	// This handler never responds. The connection closes when the process exits, which tells the
	// client that shutdown is complete.
	mux.HandleFunc("POST /stop", func(_ http.ResponseWriter, r *http.Request) {
		// On a forced exit, the kernel kills the child processes.
		time.AfterFunc(90*time.Second, func() { log.Fatal("the machines did not shut down") })
		shutdown()
		<-make(chan struct{})
	})

	return mux
}
