package manager

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// Compare compares a valid spec with the host, and returns what Apply would do. It changes nothing, and does not wait
// for the jail's worker.
func (m *Manager) Compare(ctx context.Context, j *apijail.Jail, recreate bool) (c jailapi.Comparison, err error) {
	// A missing Secret is not an error, because the same keel diff may declare that Secret.
	secrets, err := secret.Bind(&j.Spec, m.Secrets.store.Lookup)
	if err != nil && !errors.Is(err, secret.ErrMissing) {
		return c, jailapi.Invalid.Errorf("%v", err)
	}

	req, err := m.admission.resolve(ctx, j, secrets, recreate)
	if err != nil {
		return c, err
	}

	return m.admission.compare(ctx, newHostCache(m.options, m.registry), req)
}

func (a *admitter) compare(ctx context.Context, host *hostCache, req request) (c jailapi.Comparison, err error) {
	j := req.jail
	current, _ := a.registry.get(j.Metadata.Name)
	old := current.record

	t := &target{Options: a.options, host: host, registry: a.registry}
	rejected := a.admit(ctx, t.host, req, func(rec record.Record) error {
		t.rec = rec
		return nil
	})

	admitted := t.rec

	// Observe does not compare the fields of a successor with the host, so present the successor as the current record.
	isReplaced := admitted.Next != nil && j.Spec.RecreateOnChange
	if rejected != nil || isReplaced {
		t.rec = asIfAdmitted(old, req)
	}

	var s sides
	s.declared, s.observed, err = t.Observe(ctx)
	if t.hasFinished() { // the command has exited, but the record does not say so yet
		t.rec = t.rec.Finished(t.history.Exit)
		s.declared, s.observed, err = t.Observe(ctx)
	}

	if err != nil {
		return c, err
	}

	s.document(req.jail, cmp.Or(old.Spec, &apijail.Jail{}))
	s.imageContent(a.imageChanged(ctx, j))

	switch {
	case errors.Is(rejected, driver.ErrNoSpace), jailapi.ReasonOf(rejected) == jailapi.Invalid:
		c.Failure = report.OneLine(rejected)
	case rejected != nil:
		c.Conflict = report.OneLine(rejected)
		s.immutable(rejected)
	default:
		if isReplaced {
			t.rec = admitted
		}

		stores := !record.SameJSON(old, t.rec)
		t.rec = t.rec.Released() // do not wait: the same apply may also create the jail's dependencies

		res := drift.Ensure(ctx, t, drift.Options{DryRun: true})
		c.Failure = report.OneLine(res.Err)

		if stores {
			res.Steps = append([]drift.Outcome{{Step: storing(j), Skipped: true}}, res.Steps...)
		}

		c.Steps = slices.DeleteFunc(Steps(res, true), func(s jailapi.Step) bool {
			return s.Result == "noted"
		})
	}

	c.Declared = toFields(s.declared)
	c.Observed = toFields(s.observed)
	return c, nil
}

// asIfAdmitted returns a copy of a jail's stored state, old, with the spec and the image from req,
// without validating them. It is used to preview what a spec would change, even one that would be
// rejected.
func asIfAdmitted(old record.Record, req request) record.Record {
	rec := old
	rec.Spec = req.jail
	rec.Image = req.image
	rec.Next = nil

	if old.Spec == nil || old.Phase.TearsDown() {
		return rec.In(record.Started)
	}

	return rec
}

// imageContent adds a difference to the comparison if the base image's content has changed since the jail's root was
// cloned from it.
func (s *sides) imageContent(changed bool, err error) {
	switch {
	case err != nil:
		s.field("current", drift.Unknown{Reason: report.OneLine(err)}, "imageContent")
	case changed:
		s.field("current", "outdated", "imageContent")
		s.observed[len(s.observed)-1].Note = "the image has changed: " + apijail.RecreateHint
	}
}

// document adds to a diff those settings of a jail that cannot be read from the host. It takes the
// wanted values from the new document j, and the current values from the stored document old.
// Sensitive values are masked.
func (s *sides) document(j, old *apijail.Jail) {
	want := recordedFields(j)
	have := recordedFields(old)
	all := maps.Clone(want)
	maps.Copy(all, have)

	for _, key := range slices.Sorted(maps.Keys(all)) {
		declared := want[key]
		observed := have[key]
		switch {
		case declared.value == nil && observed.value == nil:
			continue
		case !declared.sensitive && !observed.sensitive:
		case declared == observed:
			declared.value = apijail.Withheld
			observed.value = apijail.Withheld
		default:
			declared.withhold(apijail.Withheld)
			observed.withhold("another value " + apijail.Withheld)
		}

		s.field(declared.value, observed.value, strings.Split(key, "\x00")...)
	}
}

type recordedField struct {
	value     any
	sensitive bool
}

func (f *recordedField) withhold(text string) {
	if f.value != nil {
		f.value = text
	}
}

// recordedFields returns the parts of a document that cannot be observed on the host. Each key is the path of a field,
// joined with NUL characters.
func recordedFields(j *apijail.Jail) map[string]recordedField {
	fields := map[string]recordedField{}
	for _, v := range j.Spec.StoredValues() {
		fields[strings.Join(v.Path, "\x00")] = recordedField{value: v.Value, sensitive: v.Sensitive}
	}

	if len(j.Metadata.Labels) > 0 {
		labels, _ := json.Marshal(j.Metadata.Labels) // strings can always be encoded
		fields["labels"] = recordedField{value: string(labels)}
	}

	return fields
}

// immutable adds to a diff each immutable field that a new spec tries to change, with the note
// "cannot change". err is the error from apijail.Transition, which lists those fields with their
// old and new values.
func (s *sides) immutable(err error) {
	joined, _ := err.(interface{ Unwrap() []error })
	if joined == nil {
		return
	}

	for _, err := range joined.Unwrap() {
		change, ok := errors.AsType[*apijail.ImmutableError](err)
		if !ok {
			continue
		}

		path := strings.Split(strings.TrimPrefix(change.Path, "spec."), ".")
		same := func(f drift.Field) bool { return slices.Equal(f.Path, path) }
		s.declared = slices.DeleteFunc(s.declared, same)
		s.observed = slices.DeleteFunc(s.observed, same)

		s.field(change.New, change.Old, path...)
		s.observed[len(s.observed)-1].Note = "cannot change: " + apijail.RecreateHint
	}
}

// toFields converts the declared or the observed fields of a comparison to the API's type.
func toFields(side drift.State) []jailapi.Field {
	list := make([]jailapi.Field, len(side))
	for i, l := range side {
		field := jailapi.Field{Path: l.Path, Note: l.Note}
		switch value := l.Value.(type) {
		case drift.Unknown:
			field.Unknown = value.Reason
			field.Kind = value.Kind
		case drift.Skip:
			field.Value = value.Value
			field.Skip = value.Reason
		default:
			field.Value = value
		}

		list[i] = field
	}

	return list
}

// Steps converts the steps that were performed or planned for a jail to the form that keel apply prints.
func Steps(r drift.Result, dryRun bool) []jailapi.Step {
	r.Steps = slices.DeleteFunc(slices.Clone(r.Steps), func(o drift.Outcome) bool {
		return errors.As(o.Err, new(*drift.Wait))
	})

	results := report.Results{DryRun: dryRun}
	results.Add(r)

	steps := make([]jailapi.Step, len(r.Steps))
	for i, s := range results.List[0].Steps {
		steps[i] = jailapi.Step(s)
	}

	return steps
}
