package controlplane

// Since Talos 1.15, controllers decide how a node enters etcd, and start the service only then.
// See internal/app/machined/pkg/controllers/etcd in Talos.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Phase is a node's relation to the etcd cluster. The values are those of Talos's API.
type Phase int

// The phases of EtcdMembershipStatus.
const (
	PhasePreparing Phase = iota
	PhaseJoining
	PhaseLearner
	PhaseMember
	PhaseLeaving
	PhaseLeft
)

// MarshalText returns the phase's name in Talos's YAML.
func (p Phase) MarshalText() ([]byte, error) {
	return []byte([]string{"preparing", "joining", "learner", "member", "leaving", "left"}[p]), nil
}

// Membership is what Talos's etcd controllers report.
type Membership struct {
	Phase    Phase
	MemberID uint64 // 0 while it is unknown
	Error    string
	// Bootstrap is the last accepted request, even after it has been handled.
	Bootstrap *BootstrapRequest
	// Launch and Service are nil while etcd is not meant to run.
	Launch  *Launch
	Service *EtcdService
	// IsServiceListed is true once the service has been started in this boot.
	IsServiceListed bool
}

// BootstrapRequest asks for a new cluster, which is empty unless Snapshot is a path.
type BootstrapRequest struct {
	Snapshot      string
	SkipHashCheck bool

	receivedAt time.Time
}

// Launch says how etcd enters its cluster. InitialCluster is empty if etcd's data has the members.
type Launch struct {
	State, InitialCluster string
}

// learnerMarker is a file in the data directory. It holds a learner's ID until the promotion.
const learnerMarker = ".talos-learner"

// membership runs an [etcd] as Talos 1.15 does.
type membership struct {
	*etcd

	stateMutex sync.Mutex // guards the fields below
	state      Membership
	pending    *BootstrapRequest
	isLeaving  bool
	// serviceConfig is the config from which state.Service was built.
	serviceConfig config.Config

	recoveryError error // only for the goroutine of run
}

func newMembership(e *etcd) *membership {
	m := &membership{etcd: e}
	e.prepare, e.check = m.command, m.checkMember

	return m
}

// Membership returns false for a Talos that does not report it.
func (c *ControlPlane) Membership() (Membership, bool) {
	if c.membership == nil {
		return Membership{}, false
	}

	return c.membership.current(), true
}

func (m *membership) current() Membership {
	m.stateMutex.Lock()
	defer m.stateMutex.Unlock()

	state := m.state
	if m.isLeaving {
		state.Phase = PhaseLeaving
	}

	return state
}

// change edits the state under its mutex, and then notifies the machine.
func (m *membership) change(edit func(*Membership)) {
	m.stateMutex.Lock()
	edit(&m.state)
	m.stateMutex.Unlock()

	if m.MembershipChanged != nil {
		m.MembershipChanged()
	}
}

func (m *membership) setPhase(phase Phase, id uint64, problem string) {
	m.change(func(s *Membership) { s.Phase, s.MemberID, s.Error = phase, id, problem })
}

// run enters the cluster and runs etcd, and starts over if a learner is interrupted.
func (m *membership) run(ctx context.Context) {
	for delay := time.Duration(0); Sleep(ctx, delay); delay = pollPeriod {
		launch, err := m.decideLaunch(ctx)
		learner := m.learnerID()

		if err != nil {
			m.setPhase(PhaseJoining, learner, err.Error())

			continue
		}

		m.recoveryError = nil
		m.change(func(s *Membership) {
			s.Phase, s.MemberID, s.Error, s.Launch = PhaseMember, learner, "", &launch
			if learner != 0 {
				s.Phase = PhaseLearner
			}

			m.pending = nil
		})
		m.runService(ctx)
		m.change(func(s *Membership) { s.Launch, s.Service = nil, nil })

		if ctx.Err() == nil {
			m.setPhase(PhaseJoining, learner, "etcd was interrupted while being a learner")
		}
	}
}

// decideLaunch uses the member's data, a bootstrap request or the other members, in that order.
func (m *membership) decideLaunch(ctx context.Context) (Launch, error) {
	if err := m.resolveInterruptedLearner(ctx); err != nil {
		return Launch{}, err
	}

	if _, err := os.Stat(filepath.Join(m.dataDir(), "member")); err == nil {
		return Launch{State: "existing"}, nil
	}

	request := m.takeRequest(ctx)
	_, isManual := m.activeConfig().Cluster().Etcd().ExtraArgs()["initial-cluster"]

	switch {
	case request != nil && request.Snapshot != "":
		if err := m.restore(ctx, request.Snapshot, request.SkipHashCheck); err != nil {
			m.recoveryError = fmt.Errorf("failed to recover etcd from the snapshot: %w", err)

			return Launch{}, errors.Join(m.recoveryError, m.wipe())
		}

		return Launch{State: "existing"}, nil
	case request != nil:
		return Launch{State: "new", InitialCluster: m.Hostname + "=" + m.peerURL()}, nil
	case isManual:
		return Launch{State: "existing"}, nil
	}

	return m.joinAsLearner(ctx)
}

// takeRequest returns the pending bootstrap request, if any, after a delay. Talos notices a request
// only when its current attempt to join has timed out, and reports "joining" until then.
func (m *membership) takeRequest(ctx context.Context) *BootstrapRequest {
	m.stateMutex.Lock()
	request := m.pending
	m.pending = nil
	m.stateMutex.Unlock()

	if request != nil && !Sleep(ctx, time.Until(request.receivedAt.Add(imagePullDuration))) {
		return nil
	}

	return request
}

func (m *membership) joinAsLearner(ctx context.Context) (Launch, error) {
	if state := m.current(); state.Phase == PhasePreparing || state.MemberID != 0 {
		m.setPhase(PhaseJoining, 0, "")
	}

	members, id, err := m.join(ctx)
	if errors.Is(err, errNoPeer) {
		err = errors.New("error getting etcd member list: context deadline exceeded")
	}

	if err != nil && m.recoveryError != nil {
		err = fmt.Errorf("%w; %w", m.recoveryError, err)
	}

	if err == nil {
		err = os.WriteFile(m.markerPath(), fmt.Appendf(nil, "%016x\n", id), 0o600)
	}

	return Launch{State: "existing", InitialCluster: strings.Join(members, ",")}, err
}

func (m *membership) markerPath() string { return filepath.Join(m.dataDir(), learnerMarker) }

// learnerID returns 0 unless the data is that of a learner.
func (m *membership) learnerID() uint64 {
	text, _ := os.ReadFile(m.markerPath())
	id, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 16, 64)

	return id
}

// resolveInterruptedLearner removes a former learner and its data, unless it has been promoted.
func (m *membership) resolveInterruptedLearner(ctx context.Context) error {
	id := m.learnerID()
	if id == 0 {
		return nil
	}

	err := m.tryPeers(ctx, func(ctx context.Context, client *clientv3.Client) error {
		list, err := client.MemberList(ctx, clientv3.WithSerializable())
		if err != nil {
			return err
		}

		for _, member := range list.Members {
			if member.ID != id {
				continue
			}

			if !member.IsLearner {
				return os.Remove(m.markerPath())
			}

			if _, err := client.MemberRemove(ctx, id); err != nil {
				return err
			}
		}

		return m.wipe()
	})
	if err != nil {
		return fmt.Errorf("error getting state of the etcd learner %016x: %w", id, err)
	}

	return nil
}

// runService runs etcd until ctx is canceled, or until it exits as a learner.
func (m *membership) runService(ctx context.Context) {
	for ctx.Err() == nil && CheckEtcdArguments(m.activeConfig()) != nil {
		Sleep(ctx, pollPeriod)
	}

	m.setState(Preparing, "Running pre state")

	for delay := time.Duration(0); Sleep(ctx, delay); {
		delay = m.runOnce(ctx)

		if m.currentStatus().State == Failed && m.learnerID() != 0 {
			Sleep(ctx, delay)

			break
		}
	}

	m.setState(Finished, "Service finished successfully")
}

// command publishes the service's spec, pulls its image, and returns its command line. The previous
// process has exited by then, so a new spec never appears beside the health of the old process.
func (m *membership) command(ctx context.Context) (command, error) {
	var (
		cfg    config.Config
		launch Launch
	)

	m.change(func(s *Membership) {
		if active := m.activeConfig(); CheckEtcdArguments(active) == nil {
			m.serviceConfig = active
		}

		if cfg, launch = m.serviceConfig, *s.Launch; cfg != nil {
			s.Service, s.IsServiceListed = m.etcdService(cfg, launch), true
		}
	})

	if cfg == nil {
		return command{}, errors.New("waiting for valid arguments")
	}

	if image := cfg.Cluster().Etcd().Image(); m.PullImage != nil {
		if err := m.PullImage(ctx, image); err != nil {
			return command{}, fmt.Errorf("failed to pull image %q: %w", image, err)
		}
	}

	args := m.defaultArguments()
	args["initial-cluster-state"] = []string{launch.State}

	if launch.InitialCluster != "" {
		args["initial-cluster"] = []string{launch.InitialCluster}
	}

	args.merge(cfg.Cluster().Etcd().ExtraArgs(), m.Address)

	return command{path: "etcd", arguments: args.list()}, nil
}

// checkMember checks etcd's health, and records a learner's promotion.
func (m *membership) checkMember(ctx context.Context) error {
	id, err := m.checkHealth(ctx)
	if state := m.current(); err != nil || state.Phase == PhaseMember && state.MemberID == id {
		return err
	}

	if err := os.RemoveAll(m.markerPath()); err != nil {
		return err
	}

	m.setPhase(PhaseMember, id, "")
	m.restartIfOutdated()

	return nil
}

// restartIfOutdated restarts etcd if the active config changes its spec. Nothing coordinates that
// with other nodes. A learner's restart waits for its promotion.
func (m *membership) restartIfOutdated() {
	cfg, state := m.activeConfig(), m.current()
	if state.Service == nil || state.Phase == PhaseLearner || CheckEtcdArguments(cfg) != nil ||
		state.Service.equal(m.etcdService(cfg, *state.Launch)) {
		return
	}

	m.program.mutex.Lock()
	defer m.program.mutex.Unlock()

	m.outdated = true
	m.stopIfOutdated()
}

// requestBootstrap returns before the request is handled. A failed recovery shows only in the state.
func (m *membership) requestBootstrap(request BootstrapRequest) (err error) {
	request.receivedAt = time.Now()

	m.change(func(s *Membership) {
		switch {
		case m.isLeaving || s.Phase == PhaseLeft:
			err = ErrLeft
		case s.Phase == PhasePreparing:
			err = ErrNotReady
		case s.Phase != PhaseJoining || s.MemberID != 0:
			err = ErrAlreadyExists
		default:
			s.Bootstrap, m.pending = &request, &request
		}
	})

	return err
}

// whileLeaving reports the phase "leaving" during leave. If that fails, the former phase returns.
func (m *membership) whileLeaving(leave func() error) error {
	m.change(func(*Membership) { m.isLeaving = true })

	err := leave()

	m.change(func(s *Membership) {
		if m.isLeaving = false; err == nil {
			s.Phase, s.MemberID, s.Error = PhaseLeft, 0, ""
		}
	})

	return err
}
