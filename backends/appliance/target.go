package appliance

import (
	"context"
	"slices"
	"strings"
	"unicode/utf8"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/converge"
	"github.com/tlspu/keel/backends/appliance/derived"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// reasonUnsupported is the reason for not comparing a field without a reader.
const reasonUnsupported = "not supported by this version of keel"

// A target compares one section of the spec, such as users, with the host. It implements drift.Target but not
// drift.Planner, because package converge plans the corrections.
type target struct {
	section  string
	spec     *apispec.Spec
	declared drift.State
	host     observe.Inspector
}

// allDiffTargets returns all targets of keel diff: those that compare the fields of the spec, and converge.HiddenDrift,
// which reports any other change that an apply would make.
func allDiffTargets(env plugin.Env, spec *apispec.Spec) ([]drift.Target, error) {
	h := observe.NewInspector(env)
	h.Spec = spec

	fields, err := diffTargets(spec, h)
	if err != nil || env.Handlers == nil {
		return fields, err
	}

	if _, err := env.Handlers.Lookup("file"); err != nil {
		return fields, nil // a custom build without the file handler cannot plan an apply
	}

	selection, err := selectOverlays(h)
	if err != nil {
		return fields, nil // these targets already report the overlays as unknown
	}

	env.Note = nil // the planner warns about changes, and keel diff makes none
	env.Run = command.NewReadOnly(env.Run)

	options := converge.Options{Env: env, Host: h, Selection: selection, Diff: fields}
	return append(slices.Clip(fields), converge.HiddenDrift(options)), nil
}

// diffTargets returns the targets that compare a spec with the host, including the settings that follow from the
// appliance's manifests, such as firewall rules. If the manifests are missing or invalid, the overlays are reported as
// unknown. If the manifests are valid but the spec contradicts them, diffTargets returns an error.
func diffTargets(spec *apispec.Spec, insp observe.Inspector) ([]drift.Target, error) {
	insp.Spec = spec
	selection, err := selectOverlays(insp)
	if err != nil && selection == nil {
		return append(targets(spec, insp), derived.Unresolved(insp, err)), nil
	}

	return append(targets(spec, insp), derived.Targets(insp, selection)...), err
}

// selectOverlays loads the manifests of the appliance that insp.Spec names, validates the spec against them, and returns
// the desired state of each overlay. The selection is nil if the spec names no appliance or the manifests are unusable.
// If only the spec is at fault, both a selection and an error are returned.
func selectOverlays(insp observe.Inspector) (*manifest.Selection, error) {
	if !insp.Spec.Has("appliance") {
		return nil, nil
	}

	insp, release, err := insp.Open()
	if err != nil {
		return nil, err
	}
	defer release()

	chain, err := manifest.Catalog{Host: insp}.Chain(insp.Spec.Text("appliance", "name"))
	if err != nil {
		return nil, report.Invalid(report.Named("appliance.name", err))
	}

	return chain.Select(insp)
}

// targets returns a target for each section that the spec declares or that Keel can read from the host, in the order of
// apispec.Sections.
func targets(spec *apispec.Spec, insp observe.Inspector) []drift.Target {
	insp.Spec = spec
	declared := map[string]drift.State{}
	for _, entry := range spec.Entries() {
		section := entry.Path[0]
		declared[section] = append(declared[section], declare(spec.Field(entry.Path), entry))
	}

	var all []drift.Target
	for _, section := range apispec.Sections() {
		if section == "overlays" || section == "firewall" {
			continue // package derived compares these sections
		}
		if len(declared[section]) > 0 || len(readersOf(section)) > 0 {
			all = append(all, &target{section: section, spec: spec, declared: declared[section], host: insp})
		}
	}

	return all
}

func readersOf(section string) []observe.Reader {
	return slices.DeleteFunc(readers(), func(r observe.Reader) bool {
		return !strings.HasPrefix(r.Path+".", section+".")
	})
}

// declare converts an entry of the spec to a field of the declared state. If the field is not compared, its value is a
// drift.Skip that gives the reason.
func declare(field apispec.Field, entry apispec.Entry) drift.Field {
	declared := drift.Field{Path: entry.Path, Value: entry.Value}
	hasReader := slices.ContainsFunc(readers(), func(r observe.Reader) bool {
		return r.Covers(declared.Path)
	})

	if field.Reason == "" && !hasReader {
		field.Reason = reasonUnsupported
	}

	if field.Reason == "" {
		return normalize(field, declared)
	}

	if field.Withhold {
		declared.Value = nil
	}

	declared.Value = drift.Skip{Value: drift.Canon(declared.Value), Reason: field.Reason, Withhold: field.Withhold}
	return declared
}

// ID returns the name of the section.
func (t *target) ID() string { return t.section }

// Observe returns the normalized desired and observed state. It fails only if the root
// cannot be opened.
func (t *target) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	sectionReaders := readersOf(t.section)
	if len(sectionReaders) == 0 {
		return t.declared, nil, nil
	}

	found, err := t.host.ReadAll(ctx, sectionReaders)
	if err != nil {
		return nil, nil, err
	}

	declared = slices.Clone(t.declared)
	for i, r := range sectionReaders {
		declared = t.amend(declared, found[i])

		observed = append(observed, t.observe(r, found[i])...)
	}

	return declared, observed, nil
}

// amend adjusts the declared state according to what was read from the host. It excludes a field from the comparison if
// the value read is a drift.Skip, as for a WireGuard port that neither the spec nor the host sets. It adds the fields
// that the spec only implies, such as read_only for a database replica.
func (t *target) amend(declared drift.State, readings []observe.Reading) drift.State {
	for _, r := range readings {
		if skip, waived := r.Value.(drift.Skip); waived {
			for i := range declared {
				if slices.Equal(declared[i].Path, r.Path) {
					declared[i] = drift.Field{Path: r.Path, Value: skip}
				}
			}
		}

		if t.expects(r) {
			expected := drift.Field{Path: r.Path, Value: r.Expected}
			declared = append(declared, normalize(t.spec.Field(r.Path), expected))
		}
	}

	return declared
}

// declares reports whether the spec declares a value at or below a path.
func (t *target) declares(p drift.Path) bool {
	return slices.ContainsFunc(t.declared, func(d drift.Field) bool { return p.Covers(d.Path) })
}

// matches reports whether a value that was read from the host equals the declared value.
func (t *target) matches(r observe.Reading) bool {
	observed := drift.State{normalize(t.spec.Field(r.Path), r.Field)}
	finding, _ := drift.Compare(t.declared, observed).At(r.Path)

	return finding.Verdict == drift.Same
}

// expects reports whether the host value r must be compared with r.Expected, although the spec has
// no such field. That is so if r.Expected is set and the spec declares a sibling field. For
// example, database.server.read_only is checked if the spec declares database.server.role.
func (t *target) expects(r observe.Reading) bool {
	return r.Expected != nil && t.declares(r.Path[:len(r.Path)-1])
}

// observe converts the values that one reader found on the host to observed fields. If the reader is responsible for a
// declared field but found nothing, the field is added with the value nil, which means absent.
func (t *target) observe(r observe.Reader, found []observe.Reading) (observed drift.State) {
	for _, reading := range found {
		_, skip := reading.Value.(drift.Skip)
		irrelevant := reading.Unlisted && !t.declares(reading.Path) && !t.expects(reading)
		if !skip && !irrelevant {
			observed = append(observed, t.observedField(reading))
		}
	}

	for _, entry := range t.declared {
		if r.Covers(entry.Path) && !mentions(found, entry.Path) {
			observed = append(observed, drift.Field{Path: entry.Path})
		}
	}

	return observed
}

// observedField picks the host value to compare with the spec. A setting can have both a configured
// and a running value, such as the host name in /etc/hostname and in the kernel. If the configured
// value matches the spec, observedField picks the running one, so that a difference in either shows
// up as drift.
func (t *target) observedField(reading observe.Reading) drift.Field {
	if reading.Running != nil && t.matches(reading) {
		reading = *reading.Running
	}

	field := reading.Field
	if reading.Secret != "" {
		field.Value = drift.NewSecret(nil) // never equal to a declared value, and never printed
	}

	definition := t.spec.Field(reading.Path)
	if _, unknown := field.Value.(drift.Unknown); definition.Withhold && !unknown {
		field.Value = drift.Skip{Reason: definition.Reason, Withhold: true}
	}

	field = normalize(definition, field)
	if !isText(field.Value) {
		field.Value = *observe.Unknownf(drift.Malformed, "%s has a value that is not UTF-8 text", reading.Source)
	}

	return field
}

// mentions reports whether the values read from the host cover the spec field at path: one of them
// is for that field, or marks a parent of the field as unknown.
func mentions(readings []observe.Reading, path drift.Path) bool {
	return slices.ContainsFunc(readings, func(r observe.Reading) bool {
		if _, unknown := r.Value.(drift.Unknown); unknown {
			return r.Path.Covers(path)
		}
		return slices.Equal(r.Path, path)
	})
}

// isText reports whether a string, or each string in a list, is valid UTF-8. It also rejects U+FFFD, because the
// inspector substitutes that character for invalid bytes when it reads a file. It returns true for values of other
// types.
func isText(value any) bool {
	list, _ := value.([]string)
	if s, ok := value.(string); ok {
		list = []string{s}
	}

	return !slices.ContainsFunc(list, func(s string) bool {
		return !utf8.ValidString(s) || strings.ContainsRune(s, utf8.RuneError)
	})
}

// normalize converts a field's value to the form in which it is compared, and sets its Display to the form in which it
// is printed.
func normalize(field apispec.Field, entry drift.Field) drift.Field {
	entry.Value = drift.Canon(entry.Value)
	entry.Display = field.Display(entry.Value)
	entry.Value = field.Comparable(entry.Value)

	return entry
}
