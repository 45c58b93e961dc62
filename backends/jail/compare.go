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
func (m *Manager) Compare(ctx context.Context, j *apijail.Jail) (c jailapi.Comparison, err error) {
	conflict := m.conflict(j)
	m.mu.Lock()
	there, known := m.snapshots[j.Metadata.Name]
	m.mu.Unlock()
	old := there.record.Spec
	t := &target{
		host: &hostCache{drv: m.options.Driver}, pool: m.options.Pool, node: m.options.Node, now: m.options.Now,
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
		full = m.checkSpace(ctx, t.host, j)
	}
	t.skipIfStopped(declared, observed)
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
	c.Declared, c.Observed = toFields(s.declared), toFields(s.observed)
	return c, nil
}

// skipIfStopped skips the "running" field if the restart policy leaves the jail stopped.
func (t *target) skipIfStopped(declared, observed drift.State) {
	r := drift.Compare(declared, observed)
	running, _ := r.At(drift.Path{"running"})
	exit, ended := r.At(drift.Path{"exit"})
	if running.Verdict != drift.Drift || !ended || !t.rec.staysStopped(exit.Observed) {
		return
	}
	i := slices.IndexFunc(declared, func(l drift.Field) bool { return l.Path.String() == "running" })
	declared[i].Value = drift.Skip{Value: true, Reason: fmt.Sprintf("its command has exited and restartPolicy is %s", t.rec.Spec.Spec.RestartPolicy)}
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
		s.field(j.Spec.Command, command, "command")
	}
	s.field(string(j.Spec.RestartPolicy), text(string(old.Spec.RestartPolicy)), "restartPolicy")
	s.field(text(string(j.Spec.StopGracePeriod)), text(string(old.Spec.StopGracePeriod)), "stopGracePeriod")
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
			s.field(e.New, e.Old, path...)
			s.observed[len(s.observed)-1].Note = "cannot change: delete the jail and apply it again (its volumes stay)"
		}
	}
}

// toFields converts one side of a comparison.
func toFields(side drift.State) []jailapi.Field {
	list := make([]jailapi.Field, len(side))
	for i, l := range side {
		field := jailapi.Field{Path: l.Path, Note: l.Note}
		switch value := l.Value.(type) {
		case drift.Unknown:
			field.Unknown, field.Kind = value.Reason, value.Kind
		case drift.Skip:
			field.Value, field.Skip = value.Value, value.Reason
		default:
			field.Value = value
		}
		list[i] = field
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
