package nodeconfig

import (
	"slices"

	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/host"
)

// HasRollout tells a transaction whether Document can have health checks.
func (r *Run) HasRollout() bool { return r.config.Rollout != nil }

// Document describes the NodeConfig to a transaction.
func (r *Run) Document() *history.Document {
	a := r.applier
	c := r.config

	spec, err := c.Unpack()
	if err != nil || c.Err != nil || c.Idle() != "" { // it changes nothing
		return &history.Document{Source: c.Source}
	}

	d := &history.Document{
		Source:       c.Source,
		Digest:       checksum(spec, c.sensitive),
		AllowLockout: c.AllowLockout,
		Journals:     Journals(c.Name),
	}

	if !settings(a.env).NoRestart {
		d.Units = a.Units(c)
	}

	d.Sensitive = c.sensitive || a.storedInventorySync(c.Name).wasSensitive()
	d.QuietUnits = slices.ContainsFunc(d.Units.All(), a.Claims.SensitiveUnit)

	if r := c.Rollout; r != nil {
		d.HealthChecks = &history.HealthChecks{
			Checks:           r.HealthChecks,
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

// wasSensitive reports whether an earlier version of the NodeConfig, whose files may be replaced now, had Secrets.
func (s *inventorySync) wasSensitive() bool {
	return slices.ContainsFunc(s.list.Entries, func(e inventory.Entry) bool { return e.Sensitive })
}

// IsEnforced reports whether the last agent that ran on a host managed the named NodeConfig. It returns true if that
// is unknown.
func IsEnforced(files *host.View, d *history.Document) bool {
	agent := claims.NewRegistry(files)
	return agent.Load() != nil || agent.Has(d.Name)
}
