package nodeconfig

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/change/forecast"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
)

// Target returns the Run that applies a rendered NodeConfig. The Run always fails if the NodeConfig is invalid, or if
// it has lost a conflict with another one in Applier.Claims.
func (a *Applier) Target(id string, c *Config) *Run {
	r := &Run{id: id, applier: a, config: c}
	r.unresolved = r.resolve()

	return r
}

// resolve finds the handler of each resource, loads the inventory, and works out which services depend on the run.
func (r *Run) resolve() error {
	a := r.applier
	c := r.config

	invalid := c.Err
	if invalid != nil && r.id != c.Source {
		invalid = c.SourceErr()
	}

	if err := errors.Join(invalid, a.Claims.Conflict(r.id)); err != nil {
		return report.Invalid(err)
	}

	if c.Intent.Skips() {
		r.inventory = a.inventorySync(r.id, c, v1alpha1.NodeConfigSpec{})
		return nil
	}

	spec, err := c.Unpack()
	if err != nil {
		return err
	}

	r.inventory = a.inventorySync(r.id, c, spec)
	r.isList = spec.Type == ""

	files, err := r.resolveResources(spec)
	if err != nil {
		return err
	}

	r.triggers = newTriggers(a.Tree, c.Name, r.resources)

	if c.Intent != Audit { // an audit does not even complete pending restarts
		r.resolveRestarts(spec, files)
	}

	return nil
}

// resolveResources finds the handler for each resource in spec, and fills r.resources. It sets
// r.restartAt to the number of resources that are applied before the services restart, and returns
// the files that those write.
func (r *Run) resolveResources(spec v1alpha1.NodeConfigSpec) (files []string, _ error) {
	isUnitFile := func(name string) bool { return restart.IsUnitFile(&r.applier.Tree.View, name) }
	afterRestart := false

	for at, declared := range spec.AllResources() {
		entry := describeResource(declared, r.applier.env.Handlers)
		if entry.typeErr != nil {
			return nil, fmt.Errorf("%s.type: %w", at, entry.typeErr)
		}

		res := r.newResource(entry)
		r.resources = append(r.resources, res)

		var written []string
		if !res.isSkipped {
			written = claims.Files(entry.described.Claims())
		}

		afterRestart = afterRestart || entry.described.Barrier
		if !afterRestart {
			r.restartAt++
			files = append(files, written...)
		} else if slices.ContainsFunc(written, isUnitFile) {
			return nil, report.Invalid(fmt.Errorf("%s: systemd would not reload this unit file after the restart: "+
				"move the resource above the one of type restart", at))
		}
	}

	return files, nil
}

// resolveRestarts works out which services the run may have to restart, including those that
// pruning affects, and stores that in r.restarts. files lists what the run's resources write before
// the restart.
func (r *Run) resolveRestarts(spec v1alpha1.NodeConfigSpec, files []string) {
	pending := r.applier.pending(r.id, FileName(r.config.Name), r.config.sensitive)
	pending.DeclaresReload = len(spec.Reload) > 0 && slices.ContainsFunc(r.resources, (*resource).setsExecReload)

	for _, e := range r.inventory.toPrune() {
		files = append(files, e.Files...)
		pending.Final = true // pruning a file or a package may remove a unit

		if wasActive := e.Claim.Kind == handler.KindUnit && e.PruneEarly; wasActive {
			pending.Stops = append(pending.Stops, e.Claim.Name)
		}
	}

	if pending.Final {
		r.noteEarlierUnits(&pending, spec)
	}

	r.restarts = &restart.Change{Pending: pending, Observe: r.observeObjects}

	if !settings(r.applier.env).NoRestart {
		r.restarts.Units = r.inventory.withPruned(spec)
		r.restarts.Files = files
	}
}

// noteEarlierUnits tells a pruning run which units ran before the NodeConfig's changes. A unit that was down then and
// is down now is not restarted, unless the spec still lists it.
func (r *Run) noteEarlierUnits(pending *restart.Pending, spec v1alpha1.NodeConfigSpec) {
	if len(r.inventory.withPruned(spec).All()) == 0 {
		return
	}

	ran, down := history.Open(r.applier.Tree).UnitsBefore(r.id)

	pending.RanBefore = ran
	pending.WasDown = slices.DeleteFunc(down, r.inventory.units.Has)
}

// A resource is one entry of spec.resources, or the single resource that spec.type and spec.params describe.
type resource struct {
	run       *Run
	name      string // empty in the short form
	spec      handler.Spec
	described handler.Resource
	target    drift.Planner // the target when the resource is not triggered; see targetIf
	isSkipped bool          // its when is false

	// The following fields are the outcome of the resource in the current run.
	succeeded bool
	reboot    *handler.RebootRequiredError
}

// doesNothing reports whether the resource is skipped, or only marks the place where the services restart.
func (r *resource) doesNothing() bool { return r.isSkipped || r.described.Barrier }

// isPlain reports whether the resource has a handler.Plain, which cannot observe the host.
func (r *resource) isPlain() bool { return handler.IsPlain(r.spec.Handler) }

// hasOnlyRegularFiles reports whether the resource manages nothing but files, each of which is now either a regular
// file, or missing from an existing directory. If that holds before and after a change, every path still leads to the
// same place.
func (r *resource) hasOnlyRegularFiles() bool {
	tree := r.run.applier.Tree

	isOther := func(claim handler.Claim) bool {
		if !claim.IsFile() {
			return true
		}

		info, err := tree.Lstat(claim.Name)
		if host.IsMissing(err) {
			info, err = tree.Stat(path.Dir(claim.Name))
			return err != nil || !info.IsDir()
		}

		return err != nil || !info.Mode().IsRegular()
	}

	managed := r.described.Claims()
	runsScript := slices.ContainsFunc(r.described.Objects, func(o handler.Object) bool { return o.Script != nil })

	return len(managed) > 0 && !runsScript && !slices.ContainsFunc(managed, isOther)
}

// setsExecReload reports whether the resource is a unit file or a drop-in that says how to reload a unit.
func (r *resource) setsExecReload() bool {
	return strings.Contains(r.spec.Params["content"]+r.spec.Params["line"], "ExecReload=")
}

// findings returns the resource's findings in a report, with the resource's name removed from their paths.
func (r *resource) findings(found drift.Report) (own drift.Report) {
	if r.name == "" {
		return found
	}

	for _, f := range found {
		if f.Path[0] == r.name {
			f.Path = f.Path[1:]
			own = append(own, f)
		}
	}

	return own
}

func (r *Run) newResource(entry describedResource) *resource {
	a := r.applier
	c := r.config

	spec := handler.Spec{
		ID:             r.id,
		Handler:        entry.handler,
		Params:         entry.Params,
		Sensitive:      c.secretResources[entry.Name],
		WithholdOutput: c.sensitive,
		CompareLabels:  !c.isKataConfig(),
		Verifier:       a.verifier(c.sensitive),
		Unclaimed:      a.unclaimed,
		Listed:         func(files []string) (file, by string) { return a.Claims.Listed(r.id, files) },
		Note:           func(note string) { a.env.Note(r.id, redactor{values: c.Hidden}.text(note)) },
		Inform:         func(note string) { a.env.Inform(r.id, redactor{values: c.Hidden}.text(note)) },
		Pins:           a.pins,
		IsPreview:      a.cli && a.env.ReadOnly,
		NoRestart:      settings(a.env).NoRestart,
		Tracker:        r.inventory.tracker(entry.Resource),
		Settled:        func() error { return a.Claims.Settled(a.env.Now()) },
	}

	if len(entry.described.Claims()) == 0 || entry.described.Objects[0].Script != nil {
		spec.Subject = entry.Type + " " + path.Join(c.Name, entry.Name)
	}

	res := &resource{run: r, name: entry.Name, spec: spec, described: entry.described, isSkipped: skipped(entry.Resource)}
	res.target = res.targetIf(false)

	return res
}

// targetIf returns the drift.Planner that checks and applies this resource. triggered says that
// another resource that this one watches has changed, which makes an onChange command run. If the
// NodeConfig may hold secrets, the Planner redacts them from its output.
func (r *resource) targetIf(triggered bool) drift.Planner {
	if !triggered && r.target != nil {
		return r.target
	}

	spec := r.spec
	spec.Triggered = triggered

	target := r.run.applier.Handlers.Target(spec)
	if c := r.run.config; c.sensitive {
		return sensitive{Planner: target, redactor: redactor{values: c.Hidden}, isPublic: r.isPublic}
	}

	return target
}

// isPublic reports whether the resource uses no secret, and shares no file with a resource that does. Such a file may
// still hold an earlier value, which no search would find.
func (r *resource) isPublic() bool {
	own := claims.Files(r.described.Claims())

	sharesSecrets := func(other *resource) bool {
		isOwn := func(file string) bool { return slices.Contains(own, file) }

		return other.spec.Sensitive && slices.ContainsFunc(claims.Files(other.described.Claims()), isOwn)
	}

	return !r.spec.Sensitive && !slices.ContainsFunc(r.run.resources, sharesSecrets)
}

// forecastStep returns the resource in the form that a dry run needs to predict its effect on later steps.
func (r *resource) forecastStep(ctx context.Context) forecast.Step {
	call := r.run.applier.Handlers.WithUndo(nil).Call(ctx, r.spec)
	return forecast.Step{Handler: r.spec.Handler, Resource: r.described, Call: call}
}
