// Package member is a jail agent's side of a cluster. It sends heartbeats, and converges the
// host's jails, network and service proxy to the responses. Each has its own goroutine, so that a
// slow host never delays a heartbeat.
package member

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail"
	"github.com/tlspu/keel/backends/jail/clusterclient"
	"github.com/tlspu/keel/backends/jail/ingress"
	"github.com/tlspu/keel/backends/jail/proxy"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/report"
)

// Options of a Member.
type Options struct {
	Client   *clusterclient.Client
	Name     string
	Address  netip.AddrPort
	Subnet   netip.Prefix
	Platform string
	Capacity clusterapi.Resources
	// StateFile keeps the last update, so that services work after a restart without a control plane.
	StateFile string
	Proxy     Proxy
	Manager   *jail.Manager
	Ingress   *ingress.Controller
	Log       *slog.Logger
	Now       func() time.Time
}

// A Proxy serves virtual IPs and DNS: a [proxy.Process], or in a simulation a [proxy.Proxy].
type Proxy interface {
	Update(context.Context, proxy.Config) (proxy.Problems, error)
}

// A Member keeps one host in sync with the control plane.
type Member struct {
	Options
	cluster                               string // the fingerprint of the CA
	wakeProxy                             chan struct{}
	wakeHeartbeat, wakeJails, wakeNetwork chan struct{}

	mu                       sync.Mutex
	state                    state
	inventory                *clusterapi.Report  // from the last pass over the jails
	served                   clusterapi.Position // of the network that the proxy uses
	configured               clusterapi.Position // of the network that was last applied to the host
	serviceProblems          proxy.Problems
	proxyErr                 error
	inventoryErr, networkErr error
}

// state is the content of the state file.
type state struct {
	Cluster     string
	Servers     []string
	Store       clusterapi.Position
	Assignments *clusterapi.Assignments
	Network     clusterapi.Network
}

const syncInterval = 5 * time.Second

// New reads the state file.
func New(o Options) (*Member, error) {
	m := &Member{
		Options: o, cluster: pki.Fingerprint(o.Client.Credentials().CA), wakeProxy: make(chan struct{}, 1),
		wakeHeartbeat: make(chan struct{}, 1), wakeJails: make(chan struct{}, 1), wakeNetwork: make(chan struct{}, 1),
	}
	data, err := os.ReadFile(o.StateFile)
	if err == nil {
		err = json.Unmarshal(data, &m.state)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w: remove it to fetch the state from the control plane", o.StateFile, err)
	}
	if m.state.Cluster != m.cluster {
		m.state = state{Cluster: m.cluster}
	}
	m.Client.SetAlternatives(m.state.Servers)
	return m, nil
}

// Run works until ctx is done. The Manager must be running.
func (m *Member) Run(ctx context.Context) {
	var workers sync.WaitGroup
	m.Ingress.Update(m.state.Assignments, m.state.Network)
	workers.Go(func() { m.Ingress.Run(ctx, func() { wake(m.wakeHeartbeat) }) })
	workers.Go(func() { m.syncJails(ctx) })
	workers.Go(func() { m.syncNetwork(ctx) })
	workers.Go(func() { m.syncProxy(ctx) })
	m.sendHeartbeats(ctx)
	workers.Wait()
	m.Client.Close()
}

func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// wait returns after the interval or a wake-up. It reports false if ctx is done.
func wait(ctx context.Context, interval time.Duration, woken <-chan struct{}) bool {
	select {
	case <-ctx.Done():
	case <-woken:
	case <-time.After(interval):
	}
	return ctx.Err() == nil
}

func (m *Member) current() state {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state
}

func (m *Member) servedNetwork() clusterapi.Position {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.served
}

// awaitObservation delays the first heartbeat, which would otherwise report running replicas as
// not ready and take them out of their services. It gives up well within the default node timeout.
func (m *Member) awaitObservation(ctx context.Context) {
	const limit, interval = 5 * time.Second, 20 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for ok := true; ok && !m.Manager.Observed(); {
		ok = wait(ctx, interval, nil)
	}
}

// sendHeartbeats has one request in flight at a time, so updates cannot arrive out of order.
func (m *Member) sendHeartbeats(ctx context.Context) {
	interval, acknowledged, lastErr := time.Second, "", ""
	var saveErr error
	var base *clusterapi.Report // the report whose hash was acknowledged
	m.awaitObservation(ctx)
	for wait(ctx, interval, m.wakeHeartbeat) {
		served := m.servedNetwork() // before the report, which must have its problems
		state, observed := m.current(), m.report(saveErr)
		h := clusterapi.Heartbeat{Address: m.Address, Store: state.Store, Network: served, NetworkHash: state.Network.Hash, Report: observed}
		if state.Assignments != nil {
			h.Assignments = state.Assignments.Position
		}
		data, _ := json.Marshal(h.Report) // plain data
		if h.ReportHash = pki.Fingerprint(data); h.ReportHash == acknowledged {
			h.Report = nil
		} else if acknowledged != "" {
			h.Report, h.ReportBase = observed.Since(base), acknowledged
		}
		var u clusterapi.Update
		err := m.Client.Call(ctx, clusterapi.PostHeartbeat, m.Name, h, &u)
		if err == nil {
			if interval, acknowledged, base = u.Interval, h.ReportHash, observed; u.NeedReport {
				acknowledged = ""
				wake(m.wakeHeartbeat)
			}
			saveErr = m.receive(ctx, state, u)
			err = errors.Join(saveErr, m.Client.Renew(ctx, m.Now()))
		}
		if text := report.OneLine(err); text != lastErr && ctx.Err() == nil {
			if lastErr = text; err != nil {
				m.Log.Warn("heartbeat failed; jails and services keep running", "err", text)
			} else {
				m.Log.Info("reconnected to the control plane")
			}
		}
	}
}

// receive saves an update and passes it on. Assignments take effect only once they are on disk,
// because the store's position, which is saved with them, protects the jails from an older store.
func (m *Member) receive(ctx context.Context, next state, u clusterapi.Update) error {
	if u.Assignments == nil && u.Network == nil {
		return nil
	}
	if next.Store = u.Store; u.Assignments != nil {
		next.Assignments, next.Servers = u.Assignments.Merge(next.Assignments), u.Servers
		m.Client.SetAlternatives(u.Servers)
	}
	if u.Network != nil {
		next.Network = *u.Network.Merge(&next.Network)
	}
	data, _ := json.Marshal(next) // plain data
	err := localfile.WriteFile(ctx, m.StateFile, data)
	m.mu.Lock()
	defer m.mu.Unlock()
	if u.Assignments != nil && err == nil {
		m.state.Assignments, m.state.Servers = next.Assignments, next.Servers
		wake(m.wakeJails)
	}
	if m.state.Store, m.state.Network = next.Store, next.Network; u.Network != nil {
		wake(m.wakeProxy)
		wake(m.wakeNetwork)
	}
	m.Ingress.Update(m.state.Assignments, m.state.Network)
	return err
}

// report uses cached state only.
func (m *Member) report(saveErr error) *clusterapi.Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	var r clusterapi.Report
	if m.inventory != nil { // without capacity, the node gets no jails until its volumes are known
		r = *m.inventory
	}
	rejected := r.Errors
	r.Platform, r.Problem = m.Platform, report.OneLine(errors.Join(saveErr, m.inventoryErr, m.networkErr, m.proxyErr))
	r.Jails, r.Errors = map[string]clusterapi.JailState{}, map[string]string{}
	r.Ingress = m.Ingress.Report()
	maps.Copy(r.Errors, rejected)
	for name := range m.state.Network.Services {
		if problem := cmp.Or(report.OneLine(cmp.Or(m.networkErr, m.proxyErr)), m.serviceProblems[name]); problem != "" {
			r.Errors["service/"+name] = problem
		}
	}
	for _, s := range m.Manager.Status() {
		j := clusterapi.JailState{Generation: m.generation(s), Status: s}
		if s.Record.Spec != nil {
			j.Ports = s.Record.Spec.Spec.Ports
		}
		j.Status.Record.Spec, j.Status.Backoff = nil, jailapi.Backoff{}
		r.Jails[s.Name] = j
	}
	return &r
}

// generation returns 0 for a jail that this cluster does not own.
func (m *Member) generation(s jailapi.JailStatus) (generation uint64) {
	if j := s.Record.Spec; j != nil && j.Metadata.Labels[clusterapi.ClusterLabel] == m.cluster {
		generation, _ = strconv.ParseUint(j.Metadata.Labels[clusterapi.GenerationLabel], 10, 64)
	}
	return generation
}

// Owns reports whether a jail belongs to this cluster.
func (m *Member) Owns(s jailapi.JailStatus) bool { return m.generation(s) != 0 }
