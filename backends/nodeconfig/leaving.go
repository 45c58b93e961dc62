package nodeconfig

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/nodeconfig/arrivals"
	"github.com/tlspu/keel/core/handler"
)

// Awaited returns the NodeConfigs for which the pruning of a leaving one has to wait, because one of them may be its
// replacement. The caller names the NodeConfigs whose resources are not in place. Of those, only a revision that
// arrived with or after the departure counts, so that an old failure keeps nothing on the host.
func (a *Applier) Awaited(ctx context.Context, c *Config, unapplied []string) []string {
	isUnrelated := func(name string) bool { return name == c.Name || !a.Arrivals.MayReplace(name, c.Name) }

	awaited := slices.DeleteFunc(slices.Clone(unapplied), isUnrelated)
	if len(awaited) == 0 || !a.HasYetToPrune(ctx, c) {
		return nil
	}

	return awaited
}

// Awaited is Applier.Awaited for the run's NodeConfig.
func (r *Run) Awaited(ctx context.Context, unapplied []string) []string {
	return r.applier.Awaited(ctx, r.config, unapplied)
}

// HasYetToPrune reports whether a NodeConfig is leaving, and some of its objects are still on the host.
func (a *Applier) HasYetToPrune(ctx context.Context, c *Config) bool {
	return c.Intent == Leaving && len(pruner{inv: a.inventorySync(c.Name, c, c.Spec)}.groups(ctx)) > 0
}

// Arrival returns what an arrivals.Log records about the Config. editErr is the error of an invalid edit, if the Config
// is the last valid version.
func (c *Config) Arrival(editErr error) arrivals.Revision {
	if c.Intent == Leaving {
		return arrivals.Revision{Digest: "leaving", Prunes: true} // an edit does not postpone the departure
	}

	digest := handler.Digest(string(c.UID), c.Digest, checksum(c.Spec, c.sensitive), ErrorText(c.Err), ErrorText(editErr))

	return arrivals.Revision{
		Digest:  hex.EncodeToString(digest[:16]),
		Applies: c.Intent == Apply || c.Intent == Invalid || editErr != nil,
		Prunes:  c.prune,
	}
}

// noteArrivals records the documents of a command. Each set of folders is a source of its own, so that applying a
// single file does not make the other documents arrive anew.
func (a *Applier) noteArrivals(ctx context.Context, set documents) {
	var folders []string

	revisions := map[string]arrivals.Revision{}
	mayPrune := slices.ContainsFunc(set.configs, func(c *Config) bool { return c != nil && c.prune })

	for i, c := range set.configs {
		if c != nil && !c.Deleted {
			folders = append(folders, c.folder)
		}
		if c != nil && mayPrune {
			revisions[set.id(i)] = c.Arrival(nil)
		}
	}

	slices.Sort(folders)

	isComplete := a.isComplete(set.configs)

	a.Arrivals = arrivals.Open(a.Tree, strings.Join(slices.Compact(folders), "\n"))

	if mayPrune {
		a.Arrivals.Note(a.env.Now(), revisions, isComplete)
	}

	if isComplete {
		a.Arrivals.ForgetFunc(func(name string) bool { return revisions[name].Digest == "" })
	}

	if !a.env.ReadOnly {
		_ = a.Arrivals.Save(ctx) // the revisions arrive again with the next command, which can only delay a pruning
	}
}
