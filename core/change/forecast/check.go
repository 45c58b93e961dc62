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

// Try checks whether a step of a dry run would succeed after the earlier steps, and adds its changes to the predicted
// state of the host. It returns the error with which the real run would refuse the step, or nil if a refusal is not
// certain. The step is added in either case.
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

// checkEarlier returns an error if the step removes a user or a group that an earlier step needs. The real run would
// fail when it verifies that earlier step.
func (f *Forecast) checkEarlier(ctx context.Context, s Step) error {
	earlier := f.passed
	f.passed = append(f.passed, s)

	if !s.managesAccounts() || !s.Objects[0].Absent {
		return nil
	}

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

// Recheck finds out whether the earlier steps of a dry run would disturb a resource that has no drift on the real host.
// If they would make one of its fields drift, Recheck replaces that field's observed value with "changed by an earlier
// step". If they would make the real run refuse the resource, Recheck returns the reason instead.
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

// lasting returns the error that a step met in the simulated files of a dry run, if the real run is certain to fail
// with it too. The earlier steps may provide something that the simulation lacks, as a package may create a user. In
// that case lasting ignores errors about missing things, and returns only conflicts with what exists.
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

// mayResolve reports whether the earlier steps may provide what a step lacks, even though the simulated files of the
// dry run do not show it. For example, a newly installed package may bring a unit or a user.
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

// Revise edits an observation of the real host, and removes the problems that the earlier steps would solve. Otherwise
// the dry run would advise the user to do something that the document already declares, such as creating a group. If a
// package or a script may solve a problem, Revise only says that the real run decides.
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

// undecided replaces the advice about an obstacle that an earlier package or script may remove.
const undecided = "decided in the real run, after the earlier package or script"

// isOpenEnded reports whether a step has installed a package or run a script, which may provide anything that a later
// step lacks.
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

// Validate runs a file's validate command on the content that a step plans to write. The command sees the real host,
// without the changes of the earlier steps. If those changes could alter its verdict, Validate reports a rejection only
// as a note, and returns nil.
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

// askHandler lets the step's handler predict a failure with its own slow checks, if it implements handler.DryRunner.
// Those checks see the real host, so askHandler skips them if the earlier steps may change the answer.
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
