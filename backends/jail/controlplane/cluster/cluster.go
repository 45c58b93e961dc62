// Package cluster is the control plane's state machine. It does no I/O, and is deterministic but for
// the nonces of encrypted Secrets.
//
// A [Cluster] only connects its parts: package state holds the records, identity the tokens and
// certificates, heartbeat talks to the nodes, and scheduler decides. The requests of operators are
// methods of [Nodes], [Jails], [Services], [Ingresses], [Secrets] and [Volumes]. Their refusals
// are errors of package jailapi.
//
// Methods change the state in memory and queue writes. The caller serialises calls, commits the
// writes of [Cluster.Journal] before it reveals any result, and discards the Cluster if that fails.
// Only [Cluster.Heartbeats] and [identity.Registry.Authenticate] need no serialisation, so nodes
// never wait for scheduling or for the store.
package cluster

import (
	"time"

	"github.com/tlspu/keel/backends/jail/controlplane/heartbeat"
	"github.com/tlspu/keel/backends/jail/controlplane/identity"
	"github.com/tlspu/keel/backends/jail/controlplane/scheduler"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/internal/secret"
)

// Config holds the settings of a cluster.
type Config struct {
	Ranges       state.Ranges
	Timing       heartbeat.Timing
	Requirements state.Requirements
	SecretKey    *secret.Key      // without it, Secrets can be neither stored nor delivered
	Clock        func() time.Time // for events, and for how long a node has been dead
}

// A Cluster is the control plane's state machine, from the moment that the process becomes the leader until it stops
// leading. That period is called a term.
type Cluster struct {
	timing     heartbeat.Timing
	journal    *state.Journal
	state      *state.State
	identities *identity.Registry
	monitor    *heartbeat.Monitor

	nextPass time.Duration // even if nothing changes
}

// New begins a term, whose name must be unique, from stored records.
func New(config Config, term string, records *state.Records) (*Cluster, error) {
	journal, err := state.BeginTerm(term, config.Ranges, records)
	if err != nil {
		return nil, err
	}

	indexed, err := state.New(journal, config.Ranges, config.Requirements, config.SecretKey, config.Clock, records)
	if err != nil {
		return nil, err
	}

	if err := checkNetworkMode(indexed, records.Meta); err != nil {
		return nil, err
	}

	return &Cluster{
		timing:     config.Timing,
		journal:    journal,
		state:      indexed,
		identities: identity.NewRegistry(journal, records),
		monitor:    heartbeat.NewMonitor(config.Timing, indexed, journal.History()),
	}, nil
}

// Journal has the writes that must be committed.
func (c *Cluster) Journal() *state.Journal { return c.journal }

// Identities manages tokens, and the identities of nodes and users.
func (c *Cluster) Identities() *identity.Registry { return c.identities }

// Heartbeats returns the Hub that answers the heartbeats of nodes.
func (c *Cluster) Heartbeats() *heartbeat.Hub { return c.monitor.Hub() }

// Nodes handles the requests about nodes.
func (c *Cluster) Nodes() Nodes {
	return Nodes{state: c.state, identities: c.identities, monitor: c.monitor, timing: c.timing}
}

// Jails handles the requests about jails, including replicas.
func (c *Cluster) Jails() Jails { return Jails{state: c.state, monitor: c.monitor} }

// Services handles the requests about services.
func (c *Cluster) Services() Services { return Services{state: c.state} }

// Ingresses handles the requests about Ingresses.
func (c *Cluster) Ingresses() Ingresses { return Ingresses{state: c.state} }

// Secrets handles the requests about Secrets.
func (c *Cluster) Secrets() Secrets { return Secrets{state: c.state} }

// Volumes handles the requests about volumes.
func (c *Cluster) Volumes() Volumes { return Volumes{state: c.state} }

// Recoveries handles the requests for volumes that are lost.
func (c *Cluster) Recoveries() Recoveries {
	return Recoveries{state: c.state, monitor: c.monitor}
}

// Tags returns the digests to which each application's image tags are pinned.
func (c *Cluster) Tags() state.Tags { return c.state.Tags }

// Forecast is [scheduler.Forecast] for the present state.
func (c *Cluster) Forecast(proposals []scheduler.Proposal, leaving []string) []scheduler.Placement {
	return scheduler.Forecast(c.state, proposals, leaving)
}

// Events is the log of decisions.
func (c *Cluster) Events() *state.Events { return c.state.Events }

// Frozen reports whether rescheduling is suspended, because many nodes are unreachable.
func (c *Cluster) Frozen() bool { return c.monitor.Frozen() }

// Isolated reports whether another control plane should try to reach the nodes.
func (c *Cluster) Isolated() bool { return c.monitor.Isolated() }

// Tick advances the time, reads heartbeats, and makes one scheduling pass if there is a reason.
func (c *Cluster) Tick(elapsed time.Duration) {
	c.monitor.Observe(elapsed)
	reviewVolumes(c.state, c.timing.NodeTimeout)

	if c.monitor.Waiting() {
		return
	}

	input := scheduler.Input{
		State:         c.state,
		Now:           c.state.Now,
		Frozen:        c.monitor.Frozen(),
		ErrorTimeout:  c.timing.NodeTimeout / 3,
		MinWithdrawal: 2 * c.timing.Interval,
		MaxWithdrawal: 2 * c.timing.NodeTimeout,
	}

	c.noteTimeouts(input)

	if !c.state.TakeChanged() {
		return
	}

	advanceMoves(input)
	carryOut(c.state, scheduler.Decide(input))

	// The network comes first, because it skips the services that are settled.
	c.monitor.UpdateNetwork()

	for _, service := range c.state.Services {
		if !service.Settled {
			service.Settled = scheduler.Settled(c.state, service)
			service.Recheck = scheduler.Recheck(input, service)
		}
	}
}

// noteTimeouts requests a pass for whatever depends on the time.
func (c *Cluster) noteTimeouts(input scheduler.Input) {
	if input.Now >= c.nextPass {
		c.nextPass = input.Now + input.ErrorTimeout
		c.state.Touch()
	}

	for _, service := range c.state.Services {
		if service.Recheck != 0 && input.Now >= service.Recheck {
			service.Settled = false
			c.state.Touch()
		}
	}
}

// Stage prepares the assignments and the network that nodes get with their next heartbeats. Call publish once all
// queued writes are durable, and before the next Stage.
func (c *Cluster) Stage() (publish func()) { return c.monitor.Stage() }
