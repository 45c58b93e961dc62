// Package forecast simulates the steps of a dry run, so that the dry run refuses the steps that the real run would
// refuse, and no others. The nodeconfig backend passes each resource as a Step to a Forecast.
//
// The Forecast applies the effects of each step to a draft of the host, and the handler of the next step observes that
// draft. For example, a step sees a group that an earlier step created, just as it would in the real run. Some steps,
// such as scripts, have effects that Keel cannot predict. After such a step, an obstacle is reported only if the step
// cannot have removed it.
package forecast

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// A Forecast is the predicted state of a host after the steps that were added so far. It is not safe for concurrent
// use, except for Clone.
type Forecast struct {
	files *host.View
	draft *host.Draft

	steps   int
	passed  []Step                // the steps that met no obstacle
	written []string              // the paths that the steps changed, with symlinks resolved
	removed []handler.ObjectState // the packages that the steps removed
	did     activity

	restarts []string // the full names of the units that the pass restarts or reloads
}

// An activity is a bit set of what the steps of a dry run would do besides changing files, such as
// running a script or installing a package.
type activity uint

const (
	ranScript       activity = 1 << iota // a script ran, which can do anything
	installed                            // a package or an archive may have added files, accounts and units
	uninstalled                          // a package or an archive was removed, perhaps with accounts and units
	started                              // a service, a module or a mount was started, and may have added files
	changedUnits                         // the state of units changed, and perhaps that of their dependencies
	changedAccounts                      // accounts changed in the draft, which programs cannot see
	prunedAccounts                       // accounts were pruned, but the real run keeps any that are in use
	prunedPackages                       // packages were pruned, but the real run keeps any that are in use
)

func (a activity) anyOf(these activity) bool { return a&these != 0 }

// New returns the forecast for a host before the first step.
func New(files *host.View) *Forecast { return &Forecast{files: files, draft: host.NewDraft(files)} }

// Reset forgets all steps.
func (f *Forecast) Reset() { *f = *New(f.files) }

// Clone returns an independent copy.
func (f *Forecast) Clone() *Forecast {
	clone := *f
	clone.draft = f.draft.Clone()
	clone.passed = slices.Clip(f.passed)
	clone.written = slices.Clip(f.written)
	clone.removed = slices.Clip(f.removed)
	clone.restarts = slices.Clip(f.restarts)

	return &clone
}

// IsEmpty reports whether no step has been added.
func (f *Forecast) IsEmpty() bool { return f.steps == 0 }

// Add applies the changes of step s to the simulated host of a dry run. Unlike Try, it does not
// check whether the step would succeed.
func (f *Forecast) Add(ctx context.Context, s Step) {
	effects, isKnown := s.effects(ctx, f.draft)
	f.add(s, effects, isKnown && s.observe(ctx, f.draft).obstacle == nil)
}

// add applies the effects of step s to the simulated host of a dry run. Pass false for isExact if
// the effects are unknown or the step fails in the simulation. The step's files are then marked as
// having unknown content.
func (f *Forecast) add(s Step, effects []drift.Effect, isExact bool) {
	f.steps++

	if len(s.Objects) == 0 {
		f.did |= ranScript
	}

	for _, o := range s.Objects {
		f.did |= activityOf(o)

		if !isExact && o.ID.Kind != handler.KindSysctl { // no step depends on the file of a sysctl
			f.addUnknown(pathsOf(o)...)
		}

		if o.Container && !o.Absent {
			f.draft.Mkdir(f.draft.Resolve(o.ID.Location(), host.Follow))
		}
	}

	for _, e := range effects {
		f.addEffect(e)
	}
}

// AddPruning simulates, for a dry run, the pruning of o: a file, package or other item that is no
// longer declared. files lists the paths that may change, and effects lists the changes that are
// known in detail.
func (f *Forecast) AddPruning(o handler.Object, files []string, effects []drift.Effect) {
	f.steps++

	switch {
	case o.Absent && o.ID.Location() == "":
		f.did |= installed // pruning may reinstall an object that was declared absent
	case isAccount(o):
		f.did |= prunedAccounts
	case activityOf(o) == installed:
		f.did |= uninstalled | prunedPackages
	default:
		f.did |= activityOf(o)
	}

	if mayHaveNewMembers := o.ID.Kind == tools.Group && f.did.anyOf(changedAccounts); mayHaveNewMembers {
		return
	}

	unknown := slices.Concat(files, pathsOf(o))

	for _, e := range effects {
		f.addEffect(e)

		if isExact := e.Absent || e.Link != "" || len(e.Content) > 0; isExact {
			unknown = slices.DeleteFunc(unknown, func(file string) bool { return file == e.Path })
		}
	}

	f.addUnknown(unknown...)
}

// AddRestart adds a service restart to the steps of the dry run. It implements restart.Forecast.
func (f *Forecast) AddRestart() {
	f.steps++
	f.did |= started
}

// ExpectRestart records that the pass will restart or reload the named units. It implements restart.Forecast.
func (f *Forecast) ExpectRestart(names ...string) {
	for _, name := range names {
		f.restarts = append(f.restarts, systemd.FullName(name))
	}
}

// MayRepairUnit reports whether the pass could start the named failed unit. It implements restart.Forecast.
func (f *Forecast) MayRepairUnit(name string) bool {
	return slices.Contains(f.restarts, systemd.FullName(name)) || f.MayChangeUnit(name, true)
}

func (f *Forecast) addEffect(e drift.Effect) {
	if err := tools.Simulate(f.draft, e.Command); err != nil {
		f.addUnknown("/etc/passwd", "/etc/group")
	}

	for _, link := range linksOf(f.draft, e.Command) {
		f.addEffect(link)
	}

	if e.Path != "" {
		f.written = append(f.written, PathOf(f.draft, e))
		Stage(f.draft, e)
	}
}

func (f *Forecast) addUnknown(paths ...string) {
	for _, name := range paths {
		f.written = append(f.written, f.draft.Resolve(name, host.Follow))
		f.draft.StageUnknown(name)
	}
}

func activityOf(o handler.Object) activity {
	isBundle := o.ID.Kind == handler.KindPackage || o.ID.Kind == handler.KindArchive

	switch {
	case o.Script != nil:
		return ranScript
	case isBundle && o.Absent:
		return uninstalled
	case isBundle:
		return installed
	case o.ID.Kind == handler.KindUnit:
		return started | changedUnits
	case isAccount(o):
		return changedAccounts
	case o.ID.Kind == handler.KindSysctl:
		return 0
	case o.Live:
		return started
	case pathsOf(o) != nil:
		return 0
	default:
		return ranScript
	}
}

// pathsOf returns the host paths that o manages, such as a file or a mount point. For a pattern
// such as /etc/ssl/*.key, it returns /etc/ssl.
func pathsOf(o handler.Object) (paths []string) {
	for _, claim := range append([]handler.Claim{o.ID}, o.Also...) {
		name := claim.Location()
		if name == "" {
			name = claim.Name
		}

		if wildcard := strings.IndexAny(name, "*?["); wildcard >= 0 {
			name = path.Dir(name[:wildcard])
		}

		if path.IsAbs(name) && !isAccount(o) {
			paths = append(paths, name)
		}
	}

	return paths
}

// MayChangeUnit reports whether the steps so far could create the named unit or, if it exists, change its state. It
// implements restart.Forecast.
func (f *Forecast) MayChangeUnit(name string, exists bool) bool {
	if f.did.anyOf(ranScript|installed|uninstalled) || (exists && f.did.anyOf(changedUnits)) {
		return true
	}

	return slices.ContainsFunc(f.written, func(file string) bool {
		isOneUnit := systemd.FullName(path.Base(file)) == path.Base(file)
		mayConcernAll := !isOneUnit && restart.IsUnitFile(f.files, file) // such as a generator

		return mayConcernAll || isFileOfUnit(file, name)
	})
}

// isFileOfUnit reports whether a file is named like the unit, like the unit's template, or like its rc.d script.
func isFileOfUnit(file, unit string) bool {
	unit = systemd.FullName(unit)
	name := systemd.FullName(path.Base(file))

	return name == unit || name == systemd.TemplateOf(unit)
}
