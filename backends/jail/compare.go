package jail

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// Compare compares a valid spec with the host, and returns what Apply would do. It changes
// nothing and does not wait for running jails.
func (k *Manager) Compare(ctx context.Context, j *apijail.Jail) (c jailapi.Comparison, err error) {
	conflict := k.conflict(j)
	k.mu.Lock()
	there, known := k.shown[j.Metadata.Name]
	k.mu.Unlock()
	old := there.record.Spec
	t := &target{
		host: &looker{drv: k.options.Driver}, pool: k.options.Pool, node: k.options.Node, now: k.options.Now,
		rec: Record{Spec: j, Provisioning: !known || there.record.Provisioning, Volumes: there.record.Volumes},
	}
	if old != nil {
		t.rec.Ran = there.record.ran(j)
	}
	declared, observed, err := t.Observe(ctx)
	if err != nil {
		return c, err
	}
	var full error
	if !known {
		full = k.room(ctx, t.host, j)
	}
	t.excuse(declared, observed)
	s := sides{declared, observed}
	s.document(j, old)
	switch {
	case conflict != nil:
		c.Conflict = report.OneLine(conflict)
		s.immutable(conflict)
	case full != nil:
		c.Failure = report.OneLine(full)
	default:
		res := drift.Ensure(ctx, t, drift.Options{DryRun: true})
		c.Failure = report.OneLine(res.Err)
		if !reflect.DeepEqual(old, j) {
			res.Steps = append([]drift.Outcome{{Step: storing(j), Skipped: true}}, res.Steps...)
		}
		c.Steps = slices.DeleteFunc(Steps(res, true), func(s jailapi.Step) bool { return s.Result == "noted" })
	}
	c.Declared, c.Observed = leaves(s.declared), leaves(s.observed)
	return c, nil
}

// excuse marks the leaf running as not compared if the restart policy leaves the jail as it
// is.
func (t *target) excuse(declared, observed drift.State) {
	r := drift.Compare(declared, observed)
	running, _ := r.At(drift.Path{"running"})
	exit, ended := r.At(drift.Path{"exit"})
	if running.Verdict != drift.Drift || !ended || !t.rec.leftAlone(exit.Observed) {
		return
	}
	i := slices.IndexFunc(declared, func(l drift.Field) bool { return l.Path.String() == "running" })
	declared[i].Value = drift.Skip{Value: true, Reason: fmt.Sprintf("its command has ended and restartPolicy is %s", t.rec.Spec.Spec.RestartPolicy)}
}

// document adds the fields that only the record has. old is nil if there is none.
func (s *sides) document(j, old *apijail.Jail) {
	if old == nil {
		old = &apijail.Jail{}
	}
	text := func(s string) any {
		if s == "" {
			return nil
		}
		return s
	}
	if !slices.ContainsFunc(s.declared, func(l drift.Field) bool { return l.Path.String() == "command" }) {
		var command any
		if old.Spec.Command != nil {
			command = old.Spec.Command
		}
		s.leaf(j.Spec.Command, command, "command")
	}
	s.leaf(string(j.Spec.RestartPolicy), text(string(old.Spec.RestartPolicy)), "restartPolicy")
	s.leaf(text(string(j.Spec.StopGracePeriod)), text(string(old.Spec.StopGracePeriod)), "stopGracePeriod")
}

// immutable adds a note to the fields that cannot change, from the error of Transition. Their
// observed values are those of the record: the host may lack them.
func (s *sides) immutable(err error) {
	joined, _ := err.(interface{ Unwrap() []error })
	if joined == nil {
		return
	}
	for _, err := range joined.Unwrap() {
		if e := (*apijail.ImmutableError)(nil); errors.As(err, &e) {
			path := strings.Split(strings.TrimPrefix(e.Path, "spec."), ".")
			same := func(l drift.Field) bool { return slices.Equal(l.Path, path) }
			s.declared, s.observed = slices.DeleteFunc(s.declared, same), slices.DeleteFunc(s.observed, same)
			s.leaf(e.New, e.Old, path...)
			s.observed[len(s.observed)-1].Note = "cannot change: delete the jail and apply it again (its volumes stay)"
		}
	}
}

// leaves converts one side of a comparison.
func leaves(side drift.State) []jailapi.Leaf {
	list := make([]jailapi.Leaf, len(side))
	for i, l := range side {
		leaf := jailapi.Leaf{Path: l.Path, Note: l.Note}
		switch value := l.Value.(type) {
		case drift.Unknown:
			leaf.Unknown, leaf.Kind = value.Reason, value.Kind
		case drift.Skip:
			leaf.Value, leaf.Skip = value.Value, value.Reason
		default:
			leaf.Value = value
		}
		list[i] = leaf
	}
	return list
}

// Steps returns the steps of a run, as keel apply prints them.
func Steps(r drift.Result, dryRun bool) []jailapi.Step {
	results := report.Results{DryRun: dryRun}
	results.Add(r)
	steps := make([]jailapi.Step, len(r.Steps))
	for i, s := range results.List[0].Steps {
		steps[i] = jailapi.Step(s)
	}
	return steps
}
