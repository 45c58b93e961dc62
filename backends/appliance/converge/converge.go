// Package converge corrects the drift that keel diff reports on an appliance. It observes
// through the diff targets and writes through the registered file, link, user and service
// handlers.
package converge

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
)

// Options configure the targets of an apply.
type Options struct {
	Env plugin.Env
	// Host must not cache queries, and its Spec must be set.
	Host observe.Host
	// Selection is nil if the spec names no appliance.
	Selection *manifest.Selection
	// Diff holds the targets of keel diff, which decide whether a field is in sync.
	Diff []drift.Target
	// Skip lists sections that are not checked for uncorrected drift.
	Skip []string
	// StabilityWindow is how long a started service must stay active.
	StabilityWindow time.Duration
}

// Targets returns the targets in the order in which they must be applied: cheap and
// reversible changes first, the firewall last. Targets for the fields that apply cannot
// correct follow; those only report.
func Targets(o Options) (all []drift.Planner) {
	spec := o.Host.Spec
	var tasks []*task

	add := func(declared bool, id string, plan func(context.Context, *plan) error) *task {
		t := &task{Options: &o, id: id, fields: []drift.Path{strings.Split(id, ".")}, plan: plan}
		if declared {
			tasks = append(tasks, t)
		}

		return t
	}

	add(spec.Has("instance", "hostname"), "instance.hostname", planHostname)
	add(spec.Has("instance", "fqdn"), "instance.fqdn", planFQDN)

	for _, name := range spec.Keys("users") {
		add(spec.Has("users", name), "users."+name, planUser)
	}

	add(spec.Has("locale", "timezone"), "locale.timezone", planTimezone)
	add(spec.Has("locale", "lang"), "locale.lang", planLang)
	add(spec.Has("security", "alerts"), "security.alerts", planAlerts)

	runsMariaDB := spec.Text("database", "server", "engine") == "mariadb" && o.Host.Live
	add(runsMariaDB, "database.server.read_only", planReadOnly)

	// Monit validates and reloads its files together, so one task owns them all.
	monitor := add(spec.Has("monitor") || o.Selection != nil, "monitor", planMonitor)
	monitor.fields = append(monitor.fields, drift.Path{"derived", "monit"})

	if o.Selection != nil {
		tasks = append(tasks, overlayTasks(&o)...)
		add(true, "derived.overlays", planRecord)
	}

	add(spec.Has("firewall"), "derived.firewall", planFirewall)

	var covered []drift.Path
	for _, t := range tasks {
		all = append(all, t)
		covered = append(covered, t.fields...)
	}

	for _, t := range o.Diff {
		reportOnly := slices.Contains([]string{"network", "tls", "hub", "database", "appliance"}, t.ID())
		if reportOnly && spec.Has(t.ID()) && !slices.Contains(o.Skip, t.ID()) {
			all = append(all, ReportOnly{t, covered})
		}
	}

	return all
}

func covers(prefixes []drift.Path, p drift.Path) bool {
	return slices.ContainsFunc(prefixes, func(prefix drift.Path) bool { return prefix.Covers(p) })
}

// ReportOnly is a section that apply does not correct. Drift in it is an error, so that
// apply never claims that such a host matches its spec.
type ReportOnly struct {
	drift.Target
	except []drift.Path
}

// Observe omits the fields that other targets correct.
func (t ReportOnly) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	declared, observed, err = t.Target.Observe(ctx)
	declared = slices.DeleteFunc(slices.Clone(declared), func(f drift.Field) bool {
		return covers(t.except, f.Path)
	})

	return declared, observed, err
}

// Plan refuses each field that drifted.
func (ReportOnly) Plan(_ context.Context, r drift.Report) (steps []drift.Step, err error) {
	for _, f := range r {
		if f.Verdict != drift.Drift {
			continue
		}

		advice := cmp.Or(f.Note, "apply does not change this; fix the host or the spec")
		steps = append(steps, drift.Step{
			Text:   f.Path.String(),
			Writes: []drift.Path{f.Path},
			Refuse: fmt.Sprintf("not corrected (declared %s, observed %s): %s",
				drift.Text(f.Declared), drift.Text(f.Observed), advice),
		})
	}

	return steps, nil
}

// A task corrects a group of fields. It is in sync if diff reports no drift in them and its
// plan is empty; the plan also covers what diff does not compare, such as file modes.
type task struct {
	*Options
	id     string
	fields []drift.Path
	plan   func(context.Context, *plan) error
	after  []*task // must be in sync before this task changes anything

	mu     sync.Mutex
	steps  []drift.Step // from the last Observe
	warned sync.Map
}

func (t *task) ID() string { return t.id }

// observeFields returns what keel diff sees of the task's fields.
func (t *task) observeFields(ctx context.Context) (declared, observed drift.State, err error) {
	for _, source := range t.Diff {
		id := drift.Path(strings.Split(source.ID(), "."))
		if !covers(t.fields, id) && !slices.ContainsFunc(t.fields, id.Covers) {
			continue
		}

		want, have, err := source.Observe(ctx)
		if err != nil {
			return nil, nil, err
		}

		declared = append(declared, want...)
		observed = append(observed, have...)
	}

	declared = slices.DeleteFunc(declared, func(f drift.Field) bool { return !covers(t.fields, f.Path) })
	return declared, observed, nil
}

func (t *task) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	declared, observed, err = t.observeFields(ctx)
	if err != nil {
		return nil, nil, err
	}

	h, release, err := t.Host.Open()
	if err != nil {
		return nil, nil, err
	}
	defer release()

	p := &plan{task: t, host: h, spec: h.Spec, report: drift.Compare(declared, observed)}
	steps := p.finish(t.plan(ctx, p))

	pending := drift.Path{t.id, "pending_steps"}
	texts := []string{}
	for i := range steps {
		steps[i].Field = t.id
		steps[i].Writes = append(slices.Clip(t.fields), pending)
		texts = append(texts, steps[i].Text)
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	t.steps = steps

	declared = append(declared, drift.Field{Path: pending, Value: []string{}})
	observed = append(observed, drift.Field{Path: pending, Value: texts})
	return declared, observed, nil
}

func (t *task) Plan(context.Context, drift.Report) ([]drift.Step, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.steps, nil
}

// warn reports each text once, although a task is planned several times.
func (t *task) warn(texts ...string) {
	for _, text := range texts {
		if _, seen := t.warned.LoadOrStore(text, true); !seen && t.Env.Note != nil {
			t.Env.Note(t.id, text)
		}
	}
}
