// Command machines is the simulated machines of a lab, and what is around them: an Image Factory, and who answers at the cluster's endpoint.
// It reads lab.json in the folder that it is given, and takes orders on control.sock there.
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

	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"

	"phoebe.dev/lab/machines/endpoint"
	"phoebe.dev/lab/machines/factory"
	"phoebe.dev/lab/machines/machine"
)

// lab is lab.json, as far as it is for this program.
type lab struct {
	// Factory is where Image Factory answers.
	Factory string
	// Tools is the folder of programs, and Build the command that gets those of a Kubernetes version, which is its last argument.
	Tools    string
	Build    []string
	Machines []struct {
		machine.Options

		Off bool // no node of the stack that runs
	}
}

func main() {
	// What the machines run ends with the thread that started it: that has to be one that lasts.
	runtime.LockOSThread()

	// `machines run <program> …` is that program, interrupted when its parent ends, by whatever.
	if len(os.Args) > 2 && os.Args[1] == "run" {
		log.Fatal(errors.Join(unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGINT), 0, 0, 0), unix.Exec(os.Args[2], os.Args[2:], os.Environ())))
	}

	if len(os.Args) != 2 {
		for _, kind := range machine.Faults {
			fmt.Printf("  %-17s %s\n", kind.Fault, kind.What)
		}

		return
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if err := serve(ctx, os.Args[1]); err != nil {
		fmt.Print(err) // for who started it, who waits for the end of standard output
		log.Fatal(err)
	}
}

// server is what runs.
type server struct {
	folder   string
	started  lab // lab.json when the lab was started
	machines *machine.Lab
	builds   singleflight.Group

	mutex sync.Mutex
	isOff map[string]bool
}

func serve(ctx context.Context, folder string) error {
	started, err := read(folder)
	if err != nil {
		return err
	}

	s := &server{folder: folder, started: started, isOff: map[string]bool{}}
	images := &factory.Factory{Dir: filepath.Join(folder, "factory"), Host: started.Factory}
	s.machines = machine.NewLab(machine.LabOptions{
		Dir: filepath.Join(folder, "machines"), Kubernetes: s.programs, Factory: images, Log: log.Printf,
	})

	listener, err := listen("tcp4", started.Factory)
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
	_ = os.Remove(socket) // of one that was killed: the lab starts one at a time

	control, err := listen("unix", socket)
	if err != nil {
		return err
	}

	defer func() {
		s.machines.Close()
		_ = control.Close() // last: who asked for the end waits for this
	}()

	if err := s.refresh(); err != nil {
		return err
	}

	ctx, end := context.WithCancel(ctx)
	defer end()

	go endpoint.Serve(ctx, s.backends)
	go func() { _ = http.Serve(listener, images.Handler()) }()
	go func() { _ = http.Serve(control, s.control(end)) }()

	// The lab ends when the process ends for which it is there, such as a test.
	if owner, err := strconv.Atoi(os.Getenv("LAB_OWNER")); err == nil {
		go func() {
			for unix.Kill(owner, 0) == nil {
				time.Sleep(time.Second)
			}

			end()
		}()
	}

	log.Printf("ready: Image Factory at %s", started.Factory)

	_ = os.Stdout.Close() // which tells who started it that all is well

	<-ctx.Done()

	return nil
}

func read(folder string) (found lab, err error) {
	text, err := os.ReadFile(filepath.Join(folder, "lab.json"))
	if err != nil {
		return found, err
	}

	return found, json.Unmarshal(text, &found)
}

// listen waits a moment for an address: a lab that was killed may be giving it back.
func listen(network, address string) (listener net.Listener, err error) {
	for range 50 {
		if listener, err = net.Listen(network, address); !errors.Is(err, syscall.EADDRINUSE) {
			return listener, err
		}

		time.Sleep(100 * time.Millisecond)
	}

	return nil, fmt.Errorf("%s is in use by another program: end that one (`ss -ltnp` shows which, and it may be another lab), then try again", address)
}

// refresh has the machines that lab.json names.
func (s *server) refresh() error {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	lab, err := read(s.folder)
	if err != nil {
		return err
	}

	for _, b := range lab.Machines {
		m := s.named(b.Name)

		switch {
		case m != nil && m.Address != b.Address:
			return fmt.Errorf("machine %s is at %s in this lab, and declared at %s: a machine keeps its address; run `phoebe lab stop` before it is declared elsewhere",
				b.Name, m.Address, b.Address)
		case m == nil && !b.Off:
			if err := s.add(b.Options); err != nil {
				return fmt.Errorf("machine %s: %w", b.Name, err)
			}
		case m != nil && b.Off != s.isOff[b.Name]: // what a person switched off stays off
			if err := m.Fault(map[bool]machine.Fault{true: "off", false: "on"}[b.Off]); err != nil {
				return err
			}
		}

		s.isOff[b.Name] = b.Off
	}

	return nil
}

func (s *server) add(bought machine.Options) error {
	for _, port := range []uint16{50000, 6443, 2379, 2380} { // Talos, Kubernetes and etcd
		listener, err := listen("tcp", netip.AddrPortFrom(bought.Address, port).String())
		if err != nil {
			return err
		}

		_ = listener.Close()
	}

	_, err := s.machines.Add(bought)

	return err
}

func (s *server) named(name string) *machine.Machine {
	all := s.machines.Machines()
	if i := slices.IndexFunc(all, func(m *machine.Machine) bool { return m.Name == name }); i >= 0 {
		return all[i]
	}

	return nil
}

func (s *server) backends() []endpoint.Backend {
	var all []endpoint.Backend
	for _, m := range s.machines.Machines() {
		all = append(all, m.Backend())
	}

	return all
}

// programs is the folder with those of a Kubernetes version. The first who asks has them downloaded or built, and others wait for that.
func (s *server) programs(ctx context.Context, version string) (string, error) {
	folder := filepath.Join(s.started.Tools, "kubernetes-"+version)
	if _, err := os.Stat(filepath.Join(folder, "kubectl")); err == nil { // which comes last
		return folder, nil
	}

	build := s.builds.DoChan(version, func() (any, error) {
		log.Printf("getting Kubernetes %s", version)

		out, err := exec.Command(s.started.Build[0], append(slices.Clone(s.started.Build[1:]), version)...).CombinedOutput()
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

// control takes orders.
func (s *server) control(end func()) http.Handler {
	mux := http.NewServeMux()
	answer := func(w http.ResponseWriter, err error) {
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
		m := s.named(r.PathValue("name"))
		if m == nil {
			http.Error(w, r.PathValue("name")+": the lab has no such machine", http.StatusNotFound)

			return
		}

		answer(w, m.Fault(machine.Fault(r.PathValue("fault"))))
	})
	mux.HandleFunc("POST /refresh", func(w http.ResponseWriter, _ *http.Request) { answer(w, s.refresh()) })
	// Who asks for the end hears of it when the connection closes, with this process.
	mux.HandleFunc("POST /stop", func(_ http.ResponseWriter, r *http.Request) {
		time.AfterFunc(90*time.Second, func() { log.Fatal("the machines did not shut down") }) // and the kernel ends what they run
		end()
		<-make(chan struct{})
	})

	return mux
}
