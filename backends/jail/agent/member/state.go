package member

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/core/statefile"
)

// state is the content of the state file.
type state struct {
	Cluster     string                  `json:"cluster"` // the fingerprint of the cluster's CA
	Servers     []string                `json:"servers"`
	Store       clusterapi.Position     `json:"store"`
	Assignments *clusterapi.Assignments `json:"assignments"` // nil until the first assignments arrive
	Network     clusterapi.Network      `json:"network"`
	Fenced      []netip.Prefix          `json:"fenced,omitempty"` // see clusterapi.PendingApproval
}

// stateFormat returns the format of the state file. The size limit allows for a node full of large documents, and for
// the endpoints of a large cluster.
func stateFormat() statefile.Format {
	return statefile.Format{Version: 1, MaxSize: 1 << 30, Strict: true}
}

// loadState reads the state file. It returns an empty state if the file does not exist or belongs to another cluster.
func loadState(path, cluster string) (state, error) {
	var saved state

	err := stateFormat().LoadFile(path, &saved)
	switch {
	case statefile.IsCorrupt(err):
		return state{}, fmt.Errorf("%w: remove the file, and the agent will fetch the state again from the "+
			"control plane", err)
	case err != nil && !statefile.IsMissing(err):
		return state{}, err
	}

	if saved.Cluster != cluster {
		return state{Cluster: cluster}, nil
	}

	// The agent may have been upgraded, and may now understand what was withheld. Clearing the position makes the
	// control plane send all assignments again.
	if saved.Assignments != nil && anyWithheld(saved.Assignments) {
		saved.Assignments.Position = clusterapi.Position{}
	}

	return saved, nil
}

// SavedNetwork returns the cluster's network as stored in a state file. It returns the zero value if the node has not
// received a network from this cluster yet.
func SavedNetwork(path, cluster string) (clusterapi.Network, error) {
	saved, err := loadState(path, cluster)

	return saved.Network, err
}

func anyWithheld(assignments *clusterapi.Assignments) bool {
	for _, assignment := range assignments.Jails {
		if assignment.Withheld != "" {
			return true
		}
	}

	for _, assignment := range assignments.Ingresses {
		if assignment.Withheld != "" {
			return true
		}
	}

	return false
}

// with returns a copy of the node's state that includes the workloads and routes in an update from
// the control plane.
func (s state) with(update clusterapi.Update) state {
	s.Store = update.Store

	if update.Assignments != nil {
		next := update.Assignments.Merge(s.Assignments)
		if s.Assignments != nil {
			keepWithheldIngresses(next, s.Assignments)
		}

		s.Assignments = next
		s.Servers = update.Servers
	}

	if update.Network != nil {
		s.Network = *update.Network.Merge(&s.Network)
		s.Fenced = nil
	}

	return s
}

// keepWithheldIngresses copies an Ingress's document from previous to next if the control plane has
// not sent the new version, for example because this agent is too old for it. nginx then keeps
// serving the old version.
func keepWithheldIngresses(next, previous *clusterapi.Assignments) {
	// Jails need no such treatment, because the Manager stores their documents itself.
	for name, assignment := range next.Ingresses {
		if assignment.Withheld != "" {
			assignment.Ingress = previous.Ingresses[name].Ingress
			assignment.Passwords = previous.Ingresses[name].Passwords
			next.Ingresses[name] = assignment
		}
	}
}

// receive merges an update from the control plane into the node's state, and wakes the goroutines
// that save and apply it. Routes and endpoints take effect at once. Changes to the assigned
// workloads take effect only after they have been saved to disk.
func (m *Member) receive(update clusterapi.Update) {
	// Assignments are saved first, with their position in the control plane's store, because that
	// position protects the jails from a control plane whose store is older.
	if update.Assignments == nil && update.Network == nil {
		return
	}

	if update.Assignments != nil {
		m.Client.SetAlternatives(update.Servers)
	}

	next := m.current().with(update)

	m.mu.Lock()
	defer m.mu.Unlock()

	m.state = next
	m.unsaved = true
	m.wakeSave.Notify()

	if update.Network != nil {
		m.Ingress.Update(m.assigned, m.state.Network)
		m.wakeProxy.Notify()
		m.wakeNetwork.Notify()
	}
}

// saveState writes each received update to the state file, until ctx is done. It retries after a failure.
func (m *Member) saveState(ctx context.Context) {
	for m.wakeSave.Wait(ctx, time.Second) == nil {
		m.save(ctx)
	}
}

func (m *Member) save(ctx context.Context) {
	m.mu.Lock()
	next := m.state
	unsaved := m.unsaved
	m.unsaved = false
	m.mu.Unlock()

	if !unsaved {
		return
	}

	// Free the ballast if the disk is full. These assignments may be the very ones that move a volume off the full
	// disk.
	err := m.Ballast.Use(func() error { return stateFormat().SaveFile(ctx, m.StateFile, next) })

	m.mu.Lock()
	previousErr := m.saveErr
	m.saveErr = err
	m.unsaved = m.unsaved || err != nil

	if err == nil && m.assigned != next.Assignments {
		m.assigned = next.Assignments
		m.Ingress.Update(m.assigned, m.state.Network)
		m.wakeJails.Notify()
		m.wakeNetwork.Notify() // an Ingress may have new backends
	}

	m.mu.Unlock()

	if isNews(ctx, err, previousErr) {
		m.Log.Error("cannot save the assignments; jails stay as they are", "err", err)
	}
}

// assignments returns the jails and Ingresses that the control plane has assigned to this node, as
// last saved to disk, or nil.
func (m *Member) assignments() *clusterapi.Assignments {
	m.mu.Lock()
	defer m.mu.Unlock()

	return m.assigned
}
