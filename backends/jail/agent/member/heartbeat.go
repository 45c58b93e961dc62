package member

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// A heartbeatState is what one heartbeat passes on to the next.
type heartbeatState struct {
	interval time.Duration
	hurried  int // how many more heartbeats come early

	// The report that the control plane has, if known.
	acknowledged     *clusterapi.Report
	acknowledgedHash string

	updateErr error // why the last update could not be understood
}

// sendHeartbeats has one request in flight at a time, so updates cannot arrive out of order.
func (m *Member) sendHeartbeats(ctx context.Context) {
	m.awaitObservation(ctx)

	talk := &heartbeatState{interval: time.Second}
	lastProblem := ""

	for m.wakeHeartbeat.Wait(ctx, talk.pause()) == nil {
		problem := report.OneLine(m.sendHeartbeat(ctx, talk))
		if problem == lastProblem || ctx.Err() != nil {
			continue
		}

		lastProblem = problem

		if problem != "" {
			m.Log.Warn("heartbeat failed; jails and services keep running", "err", problem)
		} else {
			m.Log.Info("reconnected to the control plane")
		}
	}
}

// awaitObservation delays the first heartbeat, which would otherwise report running replicas as
// not ready and take them out of their services. It times out well within the default node timeout.
func (m *Member) awaitObservation(ctx context.Context) {
	poll := wait.Poll{Interval: 20 * time.Millisecond, Timeout: 5 * time.Second}

	_ = poll.Until(ctx, func() (bool, error) { return m.Manager.Observed(), nil }) // a late node is no dead one
}

func (m *Member) sendHeartbeat(ctx context.Context, talk *heartbeatState) error {
	served := m.servedNetwork() // before the report, which must have its problems
	current := m.current()
	observed := m.report(talk.updateErr)

	beat := clusterapi.Heartbeat{
		Capability:  apijail.CapabilityVersion,
		Address:     m.Address,
		Store:       current.Store,
		Network:     served,
		NetworkHash: current.Network.Hash,
		Subnets:     current.Network.SubnetsHash(),
	}

	if current.Assignments != nil {
		beat.Assignments = current.Assignments.Position
	}

	talk.attach(&beat, observed)

	var update clusterapi.Update

	err := m.Client.Call(ctx, jailapi.PostHeartbeat, m.Name, beat, &update)
	m.noteAnswer(err)

	if err != nil {
		if errors.As(err, new(*clusterapi.UnknownFieldError)) {
			talk.updateErr = err
		}

		return err
	}

	if update.PendingApproval != nil {
		m.applyFencing(update.PendingApproval.Fenced)
		m.Client.Close() // the name may soon lead to a control plane with a newer store

		return errors.New(update.PendingApproval.Reason)
	}

	talk.interval = update.Interval
	m.Manager.Volumes.Cluster.InTouchFor(3 * update.Interval) // the shortest node timeout

	if update.NeedReport {
		talk.acknowledged = nil
		m.wakeHeartbeat.Notify()
	} else {
		talk.acknowledged = observed
		talk.acknowledgedHash = beat.ReportHash
		talk.updateErr = nil
		m.receive(update)
	}

	return nil
}

// renewCertificate has its own goroutine, because it writes to the disk.
func (m *Member) renewCertificate(ctx context.Context) {
	var previous error

	for wait.Sleep(ctx, syncInterval) == nil {
		err := m.Client.Renew(ctx, m.Now())
		if isNews(ctx, err, previous) {
			m.Log.Warn("cannot renew the node's certificate", "err", err)
		}

		previous = err
	}
}

// pause returns the time until the next heartbeat. Each step of a rolling update waits for one, so they come early from
// the start of a new replica until the old one has stopped.
func (s *heartbeatState) pause() time.Duration {
	const speedUp = 4

	if s.acknowledged != nil {
		for _, jail := range s.acknowledged.Jails {
			if jail.Status.Monitoring {
				s.hurried = 4 * speedUp
			}
		}
	}

	if s.hurried == 0 {
		return s.interval
	}

	s.hurried--

	return s.interval / speedUp
}

// attach adds as much of a report to a heartbeat as the control plane lacks.
func (s *heartbeatState) attach(beat *clusterapi.Heartbeat, observed *clusterapi.Report) {
	data, _ := json.Marshal(observed) // plain data
	beat.ReportHash = pki.Fingerprint(data)

	switch {
	case s.acknowledged == nil:
		beat.Report = observed
	case beat.ReportHash != s.acknowledgedHash:
		beat.Report = observed.Since(s.acknowledged)
		beat.ReportBase = s.acknowledgedHash
	}
}

func (m *Member) servedNetwork() clusterapi.Position {
	m.mu.Lock()
	defer m.mu.Unlock()

	return m.served
}

// report uses cached state only.
func (m *Member) report(updateErr error) *clusterapi.Report {
	m.mu.Lock()
	defer m.mu.Unlock()

	var observed clusterapi.Report
	if m.inventory != nil { // without capacity, the node gets no jails until its volumes are known
		observed = *m.inventory
	}

	observed.Platform = m.Platform
	observed.Problem = report.OneLine(errors.Join(updateErr, m.saveErr, m.inventoryErr, m.routeErr, m.networkErr, m.proxyErr))
	observed.Ingress = m.Ingress.Report()
	observed.BrokenPaths = m.paths.Broken()
	observed.Encrypted = m.state.Network.Encrypted
	observed.NoTunnel = m.NoTunnel

	problems := map[string]string{}
	maps.Copy(problems, observed.Errors)

	for name := range m.state.Network.Services {
		if problem := m.serviceProblem(name); problem != "" {
			problems["service/"+name] = problem
		}
	}

	observed.Errors = problems

	observed.Jails = map[string]clusterapi.JailState{}
	for _, status := range m.Manager.Status() {
		observed.Jails[status.Name] = m.jailState(status)
	}

	return &observed
}

// serviceProblem returns why the node cannot serve a virtual IP, or "". The caller holds mu.
func (m *Member) serviceProblem(service string) string {
	switch {
	case m.networkErr != nil:
		return report.OneLine(m.networkErr)
	case m.proxyErr != nil:
		return report.OneLine(m.proxyErr)
	default:
		return m.serviceProblems[service]
	}
}

// jailState leaves out the document and the back-off, which the control plane does not need.
func (m *Member) jailState(status jailapi.JailStatus) clusterapi.JailState {
	reported := clusterapi.JailState{Generation: m.generation(status), Status: status}
	if status.Record.Spec != nil {
		reported.Ports = status.Record.Spec.Spec.Ports

		if len(status.Record.Spec.Spec.Volumes) > 0 {
			reported.Image = status.Record.Spec.Spec.Image
		}

		if access := status.Record.Spec.Access(); !access.IsZero() {
			reported.Access = &access
		}
	}

	reported.Status.Record.Spec = nil
	reported.Status.Backoff = jailapi.Backoff{}

	// A jail whose record is unreadable may be the cluster's, and its status has only that error.
	if status.Record.Spec != nil && !m.Owns(status) {
		reported.Status = withoutDetails(reported.Status)
	}

	return reported
}

// withoutDetails keeps what the control plane needs to schedule around a jail of the host. The other fields can quote
// the jail's output, which the cluster's operators may not read.
func withoutDetails(status jailapi.JailStatus) jailapi.JailStatus {
	return jailapi.JailStatus{
		Name:    status.Name,
		Record:  status.Record,
		Phase:   status.Phase,
		Running: status.Running,
		Ready:   status.Ready,
		Address: status.Address,
		Gateway: status.Gateway,
		Limits:  status.Limits,
	}
}
