package nodeconfig

import (
	"slices"

	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/host"
)

// HasRollout reports whether the NodeConfig has spec.rollout, which means that its changes must
// pass health checks.
func (r *Run) HasRollout() bool { return r.config.Rollout != nil }

// IsLeaving reports whether the NodeConfig no longer exists or no longer selects the host, so that the run can only
// prune.
func (r *Run) IsLeaving() bool { return r.config.Intent == Leaving }

// Document returns what a transaction needs to know about the NodeConfig in order to record, check and roll back its
// changes.
func (r *Run) Document() *history.Document {
	a := r.applier
	c := r.config

	spec, err := c.Unpack()
	if err != nil || c.Intent == Invalid || c.Intent.Skips() { // the run changes nothing
		return &history.Document{Source: c.Source}
	}

	d := &history.Document{
		Source:       c.Source,
		Digest:       checksum(spec, c.sensitive),
		AllowLockout: c.AllowLockout,
		Journals:     Journals(c.Name),
		Window:       a.Verifier.Window,
	}

	if !settings(a.env).NoRestart {
		d.Units = a.Units(c)
	}

	d.Sensitive = c.sensitive || a.storedInventorySync(c.Name).wasSensitive()
	d.QuietUnits = slices.ContainsFunc(d.Units.All(), a.Claims.SensitiveUnit)

	if r := c.Rollout; r != nil {
		d.HealthChecks = &history.HealthChecks{
			Checks:           c.HealthChecks(),
			Required:         a.RequiredUnits(c).All(),
			MinReady:         r.MinReady(),
			UnhealthyTimeout: r.UnhealthyTimeout(),
			Deadline:         r.ProgressDeadline(),
			Paused:           r.Paused,
			Drains:           r.Disruption.Drains(),
		}
	}

	return d
}

// wasSensitive reports whether an earlier version of the NodeConfig used Secrets. The files that the run replaces may
// then hold secrets, even if the current version has none.
func (s *inventorySync) wasSensitive() bool {
	return slices.ContainsFunc(s.list.Entries, func(e inventory.Entry) bool { return e.Sensitive })
}

// IsEnforced reports whether the last agent that ran on a host managed the given NodeConfig. It also returns true if
// the agent's claims cannot be read.
func IsEnforced(files *host.View, d *history.Document) bool {
	agent := claims.NewRegistry(files)
	return agent.Load() != nil || agent.Has(d.Name)
}
