package forecast

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// Try simulates step s of a dry run, on top of the steps simulated so far. It returns an error only
// if the real run is certain to refuse s. Either way, later steps see the changes of s.
func (f *Forecast) Try(ctx context.Context, s Step) error {
	found := s.observe(ctx, f.draft)
	effects, isKnown := s.effects(ctx, f.draft)

	refusal := f.check(ctx, s, found, effects)
	f.add(s, effects, isKnown && found.obstacle == nil)

	if refusal != nil || found.obstacle != nil {
		return refusal
	}

	return f.checkEarlier(ctx, s)
}

// checkEarlier returns an error if step s of a dry run removes a user or group that an earlier step
// needs, for example as the owner of a file.
func (f *Forecast) checkEarlier(ctx context.Context, s Step) error {
	earlier := f.passed
	f.passed = append(f.passed, s)

	if !s.managesAccounts() || !s.Objects[0].Absent {
		return nil
	}

	// The real run would fail when it verifies that earlier step.
	for _, other := range earlier {
		if other.needs(s.Objects[0].ID.Name) && f.lasting(ctx, other, other.observe(ctx, f.draft)) != nil {
			return fmt.Errorf("%s needs %s: change that resource too", other.Objects[0].ID, s.Objects[0].ID)
		}
	}

	return nil
}

func (f *Forecast) check(ctx context.Context, s Step, found observation, effects []drift.Effect) error {
	if err := f.lasting(ctx, s, found); err != nil {
		return err
	}

	if err := f.askHandler(ctx, s); err != nil {
		return err
	}

	if err := f.tryRemoval(ctx, s); err != nil {
		return err
	}

	for _, e := range effects {
		if err := f.checkOwners(s, e); err != nil {
			return err
		}

		if err := f.Validate(ctx, s, e); err != nil {
			return err
		}
	}

	return nil
}

// Recheck detects that the earlier steps of a dry run would break a resource that is correct now.
// In observed, it marks each field that would drift as "changed by an earlier step". It returns an
// error instead if the real run would refuse the resource.
func (f *Forecast) Recheck(ctx context.Context, s Step, observed drift.State) error {
	found := s.observe(ctx, f.draft)
	if found.obstacle != nil {
		return f.lasting(ctx, s, found)
	}

	for i, field := range observed {
		if finding, _ := found.report.At(field.Path); finding.Verdict == drift.Drift {
			observed[i] = drift.Field{Path: field.Path, Value: drift.Mismatch{Description: "changed by an earlier step"}}
		}
	}

	return nil
}

// lasting returns the error that step s hit in a dry run, but only if the real run is certain to
// hit it too. For example, it returns nil for a missing user if an earlier step installs a package,
// because the package may create that user.
func (f *Forecast) lasting(ctx context.Context, s Step, found observation) error {
	if found.obstacle == nil || f.did.anyOf(ranScript) {
		return nil
	}

	probe := f.draft.Clone() // a clone shows whether this observation alone reads uncertain paths
	s.observe(ctx, probe)

	mayBeGone := f.did.anyOf(uninstalled) || (s.managesAccounts() && f.did.anyOf(prunedAccounts))

	switch {
	case probe.IsUncertain(), found.conflict != nil && mayBeGone:
		return nil
	case f.mayResolve(s, found):
		return found.conflict
	default:
		return found.obstacle
	}
}

// mayResolve reports whether an earlier step of a dry run may provide what step s is missing, in a
// way that Keel cannot simulate. For example, installing a package may create a missing unit or
// user.
func (f *Forecast) mayResolve(s Step, found observation) bool {
	switch {
	case f.did.anyOf(installed):
		return true
	case s.manages(handler.KindUnit):
		return slices.ContainsFunc(s.Objects, func(o handler.Object) bool { return f.MayChangeUnit(o.ID.Name, false) })
	case s.managesAccounts(), s.lacksAccount(f.draft):
		return false
	default:
		return f.did.anyOf(started|uninstalled) || (found.ranProgram && !f.IsEmpty())
	}
}

// Revise removes from observed the problems that the earlier steps of a dry run would solve. For
// example, the dry run must not ask the user to create a group that an earlier step creates. If an
// earlier package or script might solve a problem, its message becomes "decided in the real run".
func (f *Forecast) Revise(ctx context.Context, s Step, observed drift.State) {
	later := s.observe(ctx, f.draft).report
	isUnit := s.manages(handler.KindUnit)

	for i, field := range observed {
		finding, isCompared := later.At(field.Path)
		isResolved := isCompared && drift.Report{finding}.Refusal() == nil
		unknown, isUnknown := field.Value.(drift.Unknown)

		switch {
		case isUnknown && isUnit && unknown.Kind == drift.Absent && (isResolved || f.did.anyOf(installed)):
			observed[i].Value = nil
		case isUnknown && isResolved && finding.Verdict == drift.Drift:
			observed[i].Value = drift.Mismatch{Description: "another"}
		case isResolved:
			observed[i].Note = ""
		case isUnknown && unknown.Kind == drift.Absent && f.isOpenEnded():
			observed[i].Value = drift.Unknown{Kind: drift.Absent, Reason: undecided}
		case field.Note != "" && (f.did.anyOf(ranScript) || (f.did.anyOf(installed) && !field.Conflict)):
			observed[i].Note = undecided
		}
	}
}

// undecided is the message that a dry run shows for a problem that an earlier package or script
// might solve.
const undecided = "decided in the real run, after the earlier package or script"

// isOpenEnded reports whether the dry run so far includes a script or a package installation, whose
// effects Keel cannot predict.
func (f *Forecast) isOpenEnded() bool { return f.did.anyOf(ranScript | installed) }

// checkOwners returns an error if the real run is certain to refuse a planned file change because an untrusted user
// could redirect its path, for example with a symlink (see host.View). It checks only the paths that the step manages.
func (f *Forecast) checkOwners(s Step, e drift.Effect) error {
	isOfFile := e.Path != "" && len(s.Objects) > 0 && s.Objects[0].ID.Location() != ""
	if !isOfFile || f.did.anyOf(ranScript) || f.draft.CheckOwners(e.Path, lastOf(e)) == nil {
		return nil
	}

	probe := f.draft.Clone()

	err := probe.CheckOwners(e.Path, lastOf(e))
	if err == nil || probe.IsUncertain() {
		return nil
	}

	return fmt.Errorf("change %s: %w", e.Path, err)
}

// Validate runs a file's validate command during a dry run, on the content that e would write, and
// returns an error if the command rejects it. The command cannot see the changes of earlier steps.
// If those might fix the rejection, Validate only shows a warning.
func (f *Forecast) Validate(ctx context.Context, s Step, e drift.Effect) error {
	if e.Validator == "" || e.Absent || e.Content == nil {
		return nil
	}

	if current, err := f.draft.Read(e.Path, maxText); err == nil && bytes.Equal(current, e.Content) {
		return nil
	}

	err := s.Call.Validate(ctx, s.Handler, e.Validator, e.Path, e.Content)

	awaitsProgram := errors.Is(err, fs.ErrNotExist) && f.did.anyOf(ranScript|installed)
	if err == nil || awaitsProgram {
		return nil
	}

	if f.mayChangeVerdict(e, err) || errors.Is(err, fs.ErrPermission) || host.IsReadOnly(err) {
		s.Call.Note(fmt.Sprintf("%s may be refused, but a dry run cannot tell for certain: %s", e.Path, report.OneLine(err)))
		return nil
	}

	return fmt.Errorf("write %s: %w", e.Path, err)
}

// mayChangeVerdict reports whether the earlier steps could change the verdict of a validate command. Keel does not know
// which files the command reads, so it looks for the names of changed files in the content, the command and its output.
func (f *Forecast) mayChangeVerdict(e drift.Effect, verdict error) bool {
	probe := f.draft.Clone()
	own := PathOf(probe, e)

	isNamed := func(written string) bool {
		inOutput := strings.Contains(verdict.Error()+e.Validator, path.Base(written))
		return written != own && (inOutput || bytes.Contains(e.Content, []byte(path.Dir(written)+"/")))
	}

	return f.did != 0 || probe.IsUncertain() || slices.ContainsFunc(f.written, isNamed)
}

// askHandler runs the handler's own dry-run check for s, such as a simulated package installation
// (see handler.DryRunner). The check sees only the unchanged host, so it is skipped if earlier
// steps could change its result.
func (f *Forecast) askHandler(ctx context.Context, s Step) error {
	dryRunner, ok := s.Handler.(handler.DryRunner)
	if !ok || f.did.anyOf(ranScript|uninstalled) || slices.ContainsFunc(f.written, s.isConfiguredBy) {
		return nil
	}

	return dryRunner.DryRun(ctx, s.Call.Request)
}

// tryRemoval asks the package manager whether it can remove the step's packages, together with the packages that the
// earlier steps remove.
func (f *Forecast) tryRemoval(ctx context.Context, s Step) error {
	var labels []string

	for _, o := range s.Objects {
		if o.ID.Kind == handler.KindPackage && o.Absent {
			f.removed = append(f.removed, o.Params)
			labels = append(labels, o.ID.String())
		}
	}

	restorer, ok := s.Handler.(handler.Restorer)
	if !ok || labels == nil || f.did.anyOf(ranScript|installed|prunedPackages) {
		return nil
	}

	if _, err := restorer.PreviewPrune(ctx, s.Call.Request, f.removed); err != nil {
		return fmt.Errorf("remove %s: %w", handler.Listed(labels), err)
	}

	return nil
}
