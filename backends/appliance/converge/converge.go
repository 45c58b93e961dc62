// Package converge corrects the drift that keel diff reports on an appliance. Package appliance calls it for keel spec
// apply and keel apply.
//
// Targets turns Options into a list of tasks. A task is responsible for a group of fields, such as one user or the
// firewall. It observes the host through the targets of keel diff, and collects the necessary steps in a plan. Most
// steps change the host through the registered file, link, user and service handlers. Fields that no task can correct
// get a ReportOnly target.
package converge

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
)

// Options configure the targets that keel spec apply runs.
type Options struct {
	Env plugin.Env
	// Host reads the host's state. Its Spec must be set, and it must not cache queries, because tasks observe the host
	// again after changing it.
	Host observe.Inspector
	// Selection holds the desired state of each overlay. It is nil if the spec names no appliance.
	Selection *manifest.Selection
	// Diff holds the targets of keel diff, which decide whether a field is in sync.
	Diff []drift.Target
	// Skip lists the sections that get no ReportOnly target, so that drift in them is not reported.
	Skip []string
	// Only limits the apply to the fields below these paths. See Select.
	Only []drift.Path
	// StabilityWindow is how long a started service must stay active.
	StabilityWindow time.Duration
	// Source names the spec in the history.
	Source string
	// RunRootTools allows running the programs of a root that is not the live system.
	RunRootTools bool

	// stagedAccounts holds the accounts that earlier tasks of a dry run would have changed, so that the lockout check
	// of a later task takes those changes into account.
	stagedAccounts map[string]access.Account
}

// Targets returns the targets of keel spec apply, in the order in which they must run. Those that correct the host come
// first. They begin with cheap and reversible changes, and end with the firewall. The remaining targets only report
// drift in the fields that an apply cannot correct.
func Targets(o Options) (all []drift.Planner) {
	var covered []drift.Path
	for _, t := range newTasks(&o) {
		covered = append(covered, t.fields...)

		if o.selects(t.fields...) {
			all = append(all, t)
		}
	}

	for _, t := range o.Diff {
		if !o.Host.Spec.Has(t.ID()) || slices.Contains(o.Skip, t.ID()) {
			continue
		}

		var reports func(drift.Finding) bool
		switch t.ID() {
		case "network", "tls", "hub", "database", "appliance", "firewall":
			reports = func(f drift.Finding) bool { return !covers(covered, f.Path) }
		case "users", "monitor":
			reports = func(f drift.Finding) bool {
				return f.Verdict == drift.Unreadable && (isKeys(f) || isMonitStatus(f))
			}
		default:
			continue
		}

		all = append(all, ReportOnly{t, func(f drift.Finding) bool {
			return reports(f) && o.selects(f.Path)
		}})
	}

	return all
}

// newTasks returns the tasks that the spec needs, in the order in which they must run.
func newTasks(o *Options) (tasks []*task) {
	spec := o.Host.Spec

	o.Env = WithConsent(o.Env, o.RunRootTools)
	o.Env.AllowLockout = o.Env.AllowLockout || spec.Bool("security", "allow_lockout")
	o.stagedAccounts = map[string]access.Account{}

	add := func(declared bool, id string, plan func(context.Context, *plan) error) *task {
		t := &task{Options: o, id: id, fields: []drift.Path{strings.Split(id, ".")}, plan: plan}
		if declared {
			tasks = append(tasks, t)
		}

		return t
	}

	add(spec.Has("instance", "hostname"), "instance.hostname", planHostname)
	add(spec.Has("instance", "fqdn"), "instance.fqdn", planFQDN)

	for _, name := range usersInSafeOrder(o.Host) {
		user := add(spec.Has("users", name), "users."+name, planUser)
		user.tolerates = toleratedForUser
		user.affectsAccess = true
	}

	add(spec.Has("locale", "timezone"), "locale.timezone", planTimezone)
	add(spec.Has("locale", "lang"), "locale.lang", planLang)
	add(spec.Has("security", "alerts"), "security.alerts", planAlerts)

	runsMariaDB := spec.Text("database", "server", "engine") == "mariadb" && o.Host.Live
	add(runsMariaDB, "database.server.read_only", planReadOnly)

	if o.Selection != nil {
		tasks = append(tasks, overlayTasks(o)...)
		add(true, "derived.overlays", planRecord)
	}

	// Monit validates and reloads all of its files together, so one task writes them all. This task runs after the
	// overlay tasks, because Monit would report a unit that has not been started yet as failing.
	monitor := add(spec.Has("monitor") || o.Selection != nil, "monitor", planMonitor)
	monitor.fields = append(monitor.fields, drift.Path{"derived", "monit"})
	monitor.tolerates = isMonitStatus

	add(spec.Has("firewall"), "derived.firewall", planFirewall).affectsAccess = true

	return tasks
}

// Select parses the values of --only into paths for Options.Only. Each value must be declared in the spec, and must
// name either a section, such as firewall, or a part that can be applied separately, such as users.ops. The result
// includes the matching derived paths, such as derived.firewall.
func Select(spec *apispec.Spec, names []string) (only []drift.Path, err error) {
	parts := []string{"instance", "users", "locale", "security", "overlays"}

	for _, name := range names {
		path := drift.Path(strings.Split(name, "."))
		isPart := len(path) == 2 && slices.Contains(parts, path[0])
		// Overlays need not be declared, because the appliance's manifests give them default states.
		isImplied := name == "overlays" && spec.Has("appliance")

		switch {
		case !spec.Has(path...) && !isImplied:
			return nil, fmt.Errorf("--only: the spec does not declare %s", name)
		case len(path) > 1 && !isPart:
			return nil, fmt.Errorf(
				"--only: %s cannot be applied on its own: specify the section that contains this field", name)
		}

		only = append(only, path, append(drift.Path{"derived"}, path...))
	}

	return only, nil
}

// selects reports whether --only includes at least one of the fields. Without --only, every field is included.
func (o *Options) selects(fields ...drift.Path) bool {
	return o.Only == nil || slices.ContainsFunc(fields, func(p drift.Path) bool { return covers(o.Only, p) })
}

func covers(prefixes []drift.Path, p drift.Path) bool {
	return slices.ContainsFunc(prefixes, func(prefix drift.Path) bool { return prefix.Covers(p) })
}

// keepFields compares each field of declared with observed, and returns the fields for whose result
// selected returns true.
func keepFields(declared, observed drift.State, selected func(drift.Finding) bool) (kept drift.State) {
	report := drift.Compare(declared, observed) // report[i] is the finding for declared[i]
	for i, field := range declared {
		if selected(report[i]) {
			kept = append(kept, field)
		}
	}

	return kept
}

// ReportOnly is the target for a section of the spec that keel spec apply can compare but not correct. Drift in such a
// section is an error. Otherwise apply would report success for a host that does not match its spec.
type ReportOnly struct {
	drift.Target
	reports func(drift.Finding) bool
}

// ID returns the name of the section. For the monitor section it returns "monitor.status", because the task that
// configures Monit already has the ID "monitor".
func (r ReportOnly) ID() string {
	if id := r.Target.ID(); id != "monitor" {
		return id
	}

	return "monitor.status"
}

// Observe returns the desired and the actual state of this section of the spec. The desired state
// omits the fields that keel spec apply corrects elsewhere.
func (r ReportOnly) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	declared, observed, err = r.Target.Observe(ctx)
	return keepFields(declared, observed, r.reports), observed, err
}

// Plan returns, for each field that has drifted, a step that changes nothing and fails with an explanation. The message
// shows both values and says what to do.
func (ReportOnly) Plan(_ context.Context, r drift.Report) (steps []drift.Step, err error) {
	for _, f := range r {
		if f.Verdict != drift.Drift {
			continue
		}

		advice := cmp.Or(f.Note, "apply does not change this field; correct the host by hand, or update the spec")
		steps = append(steps, drift.Step{
			Text:   f.Path.String(),
			Writes: []drift.Path{f.Path},
			Refuse: fmt.Sprintf("not corrected (declared %s, observed %s): %s",
				drift.Text(f.Declared), drift.Text(f.Observed), advice),
		})
	}

	return steps, nil
}

// A task is a drift.Planner that corrects a group of fields. A task is in sync if keel diff reports no drift in these
// fields and the task's plan has no steps. The second condition catches differences that no field shows, such as a
// wrong file mode.
type task struct {
	*Options
	id     string
	fields []drift.Path
	plan   func(context.Context, *plan) error
	after  []*task // tasks that must be in sync before this task changes anything

	// tolerates, if set, selects the fields that may be unknown without blocking the task. This is safe where the task
	// itself inspects the files that it writes.
	tolerates     func(drift.Finding) bool
	affectsAccess bool

	mu     sync.Mutex
	steps  []drift.Step // from the last Observe
	warned sync.Map
}

func (t *task) ID() string { return t.id }

// observeFields runs the targets of keel diff that cover the task's fields. The declared state that it returns is
// limited to these fields.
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

// counts reports whether f, the comparison of one spec field with the host, matters to this task.
// It returns false only if the field could not be read, and t.tolerates says that the task can
// proceed anyway.
func (t *task) counts(f drift.Finding) bool {
	return f.Verdict != drift.Unreadable || t.tolerates == nil || !t.tolerates(f)
}

// newPlan works out the steps that bring the task's fields from the observed to the declared state. An error during
// planning is not returned. It becomes a step that refuses to run and gives the error as the reason.
func (t *task) newPlan(ctx context.Context, declared, observed drift.State) (*plan, error) {
	h, release, err := t.Host.Open()
	if err != nil {
		return nil, err
	}
	defer release()

	p := &plan{
		task:   t,
		host:   h,
		spec:   h.Spec,
		report: drift.Compare(declared, observed),
		staged: map[string]string{},
	}

	p.steps = p.finish(t.plan(ctx, p))

	return p, nil
}

func (t *task) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	declared, observed, err = t.observeFields(ctx)
	if err != nil {
		return nil, nil, err
	}

	p, err := t.newPlan(ctx, declared, observed)
	if err != nil {
		return nil, nil, err
	}

	steps := p.steps
	declared = keepFields(declared, observed, t.counts)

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

// warn reports warnings to the user. A task is planned several times during one apply, so warn skips any text that it
// has already reported.
func (t *task) warn(texts ...string) {
	for _, text := range texts {
		if _, seen := t.warned.LoadOrStore(text, true); !seen && t.Env.Note != nil {
			t.Env.Note(t.id, text)
		}
	}
}
