package nodeagent

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/core/drift"
)

// maxSpread is the longest time over which nodes spread a change that affects all of
// them.
const maxSpread = time.Minute

// Ranks of the schedule: pending restarts of deleted NodeConfigs run first.
const (
	leftoverRank = iota
	nodeConfigRank
)

// refresh updates the schedule from the source, the facts and the conflicts of claims.
// Its cost depends on what changed.
func (a *agent) refresh(ctx context.Context) error {
	now := a.env.Now()
	a.health.Heartbeat(now, runTimeout+endTime)
	a.checkRoot(ctx)
	changed := a.read(ctx)
	if err := ctx.Err(); err != nil {
		return err
	}
	if a.collect(ctx) {
		for id, e := range a.entries {
			if e.of == nil || e.of.Depends() {
				changed[id] = true
			}
		}
	}
	a.resolve(changed)
	begins := a.ready() && !a.began
	if begins {
		a.began = true
		for id := range a.entries {
			changed[id] = true
		}
	}
	missing := a.incomplete()
	edited := now
	if a.settings.Once && a.woken == nil {
		edited = time.Time{} // it has all documents at once, like a command
	}
	a.machine.Claims.Complete(missing, edited)
	for id := range changed {
		a.schedule(id, now)
	}
	if begins || !a.began || len(changed) > 0 {
		a.adopt(ctx)
	}
	if a.unswept && missing == nil {
		a.unswept = false
		a.reports.sweep(a.byFile())
	}
	return ctx.Err()
}

// incomplete returns why NodeConfigs may exist that are not known, or nil.
func (a *agent) incomplete() error {
	if !a.began {
		return a.waiting()
	}
	return cmp.Or(a.blind, a.source.Incomplete())
}

// begin begins a pass. It drops cached observations, including where symlinks lead.
func (a *agent) begin(ctx context.Context, due int) {
	a.machine.Handlers.Forget()
	a.queue = due
	a.metrics.Queue(due)
	a.recordClaims(ctx)
	a.adopt(ctx)
}

// read applies changes of the source and returns the IDs of the affected entries. An
// unreadable source is logged once.
func (a *agent) read(ctx context.Context) map[string]bool {
	fresh, err := a.source.changes(ctx, a.settings.Once)
	if ctx.Err() != nil {
		return nil // the agent ends
	}
	if nodeconfig.ErrorText(err) != nodeconfig.ErrorText(a.blind) && a.woken == nil {
		if err != nil {
			a.env.Log.Error("cannot read directory; keeping the last valid content of every file", "err", err)
		} else {
			a.env.Log.Info("directory can be read again", "config-dir", a.settings.ConfigDir)
		}
	}
	if !a.looked && err == nil && !fresh.Partial {
		a.looked, a.unswept = true, a.reports != nil
	}
	a.blind = err
	if fresh.facts {
		a.collected = time.Time{}
	}
	changed := map[string]bool{}
	for _, c := range fresh.Updated {
		e := a.entries[c.Name]
		if e == nil {
			e = &entry{early: !a.began}
			a.entries[c.Name] = e
		}
		e.config = c
		changed[c.Name] = true
	}
	for _, name := range fresh.Deleted {
		if a.entries[name] != nil {
			a.env.Log.Info("NodeConfig is gone; what it did stays", "target", name)
			a.forget(name)
			changed[name] = true // its journal may still exist
		}
	}
	for _, key := range fresh.Data {
		maps.Copy(changed, a.readers[key])
	}
	return changed
}

// forget removes the state of a NodeConfig.
func (a *agent) forget(name string) {
	e := a.entries[name]
	a.reference(name, e, nil)
	delete(a.entries, name)
	a.loop.Schedule.Remove(name)
	a.machine.Claims.Remove(name)
	a.metrics.Forget(name)
	a.unswept = a.reports != nil
}

// resolve resolves changed NodeConfigs for this node and updates their claims. It makes
// the source watch what they reference, and adds NodeConfigs whose conflict changed to
// changed.
func (a *agent) resolve(changed map[string]bool) {
	for id := range changed {
		e := a.entries[id]
		if e == nil || e.config == nil || a.facts == nil {
			continue
		}
		e.of = e.config.Effective()
		if e.content = e.of; e.of != nil {
			if e.content = a.resolved(e.of); e.content != e.of {
				e.content.Spec, e.content.Hidden = v1alpha1.NodeConfigSpec{}, nil // results of templates are not kept in memory
			}
		}
		var reads []string
		if e.of != nil && !e.content.Excluded {
			reads = e.of.DataKeys
		}
		a.reference(id, e, reads)
		a.machine.Claims.Set(id, e.claimant())
	}
	if a.rewatch {
		a.rewatch = false
		a.source.WatchData(slices.Sorted(maps.Keys(a.readers)))
	}
	for _, id := range a.machine.Claims.Changed() {
		changed[id] = true
	}
}

// resolved returns what a NodeConfig says on this node, see nodeconfig.Config.Resolve.
func (a *agent) resolved(c *nodeconfig.Config) *nodeconfig.Config {
	return c.Resolve(nodeconfig.Inputs{Facts: *a.facts, Find: a.source.Data}, a.env.Handlers)
}

// reference records which ConfigMaps and Secrets an entry references.
func (a *agent) reference(id string, e *entry, keys []string) {
	if slices.Equal(e.reads, keys) {
		return
	}
	for _, key := range e.reads {
		if delete(a.readers[key], id); len(a.readers[key]) == 0 {
			delete(a.readers, key)
		}
	}
	for _, key := range keys {
		if a.readers[key] == nil {
			a.readers[key] = map[string]bool{}
		}
		a.readers[key][id] = true
	}
	e.reads, a.rewatch = keys, true
}

// schedule schedules a NodeConfig whose trigger changed: at once, or after this node's
// delay. It does not run before the agent is ready, or while referenced data is
// unknown.
func (a *agent) schedule(id string, now time.Time) {
	e := a.entries[id]
	if e == nil || e.config == nil {
		return
	}
	if !a.began || e.unread() {
		a.loop.Schedule.Remove(id)
		e.scheduled = trigger{}
		return
	}
	t := a.trigger(id, e)
	if e.scheduled == t {
		return
	}
	delay := a.delay(id, e, t)
	a.loop.Schedule.Put(drift.Item{
		ID: id, Rank: nodeConfigRank, Interval: t.interval, Target: func() drift.Target { return a.target(id, e) },
	}, now, delay)
	e.scheduled = t
	if delay >= time.Second {
		a.env.Log.Info("run is delayed to spread a change over the nodes", "target", id, "in", delay.Round(time.Second))
	}
}

// delay returns how long a change waits. A change on an API server affects all nodes at
// once, so each waits for its own part of a window: a tenth of the interval, at most a
// minute. There is no delay at the start, after a failure, or if only this node is
// affected.
func (a *agent) delay(id string, e *entry, t trigger) time.Duration {
	if a.woken == nil || e.said != "" || !e.mass(t) {
		return 0
	}
	window := min(t.interval/10, maxSpread)
	return jitter(window, a.settings.NodeName, id, strconv.FormatInt(t.generation, 10), t.digest)
}

// mass reports whether a change affects all nodes. A change of whether the node is
// excluded comes from its labels, so it affects only this node.
func (e *entry) mass(t trigger) bool {
	before := e.ranFor
	return !e.early &&
		(t.uid != before.uid || t.generation != before.generation || t.digest != before.digest && t.excluded == before.excluded)
}

// jitter returns a part of window that depends only on words, so a restarted agent gets
// the same one.
func jitter(window time.Duration, words ...string) time.Duration {
	sum := sha256.Sum256([]byte(strings.Join(words, "\x00")))
	const parts = 1 << 16
	return window * time.Duration(binary.BigEndian.Uint16(sum[:])) / parts
}
