package nodeconfig

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/change/forecast"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// An Applier builds the targets that apply NodeConfigs to one host. It holds what they share: the open root file
// system, the handlers' cache and the claims.
type Applier struct {
	env  plugin.Env
	Tree *host.Tree
	// Handlers is the view of the host that handlers share.
	Handlers *handler.Executor
	// Verifier checks that restarted services stay up.
	Verifier systemd.Verifier
	// Claims holds the claims of all NodeConfigs on the host.
	Claims *claims.Registry

	// Source names where an agent reads its NodeConfigs. It is empty for the CLI.
	Source string

	Restarted int // number of verified restarts

	forecast *forecast.Forecast // stays empty unless env.ReadOnly is set
	cli      bool               // opened by the CLI rather than an agent

	// listed has the files of the inventory while a read-only command builds its targets. nil means unknown.
	listed map[string]bool
}

// OpenApplier returns an Applier for the host at env.Root. Long-running callers must close Tree.
func OpenApplier(env plugin.Env) (*Applier, error) {
	tree, err := host.OpenTree(env.Root)
	if err != nil {
		return nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	if env.Note == nil {
		env.Note = func(string, string) {}
	}

	a := &Applier{
		env:      env,
		Tree:     tree,
		Handlers: handler.NewExecutor(env.Root, tree, env.Run).WithUndo(env.Recorder),
		Claims:   claims.NewRegistry(&tree.View),
		forecast: forecast.New(&tree.View),
	}

	a.Verifier.Sensitive = a.Claims.SensitiveUnit
	return a, nil
}

// BeginPass drops what the last pass has observed, or has planned if it was a dry run.
func (a *Applier) BeginPass() {
	a.Handlers.Forget()
	a.forecast.Reset()
}

// Recording returns a copy of a whose targets tell a recorder about their changes.
func (a *Applier) Recording(recorder host.Recorder) *Applier {
	with := *a
	with.Handlers = a.Handlers.WithUndo(recorder)
	with.Restarted = 0

	return &with
}

// Target returns the target for a NodeConfig with content c. If c is invalid or in
// conflict according to a.Claims, every run fails.
func (a *Applier) Target(id string, c *Config) drift.Planner {
	describe := func() *history.Document { return a.document(c) }
	if c.Rollout == nil {
		return transaction.WithPlainDocument(a.target(id, c), describe)
	}

	return transaction.WithDocument(a.target(id, c), describe)
}

func (a *Applier) target(id string, c *Config) drift.Planner {
	err := a.Claims.Conflict(id)
	if c.Err != nil && id != c.Source {
		err = errors.Join(c.SourceErr(), err)
	} else {
		err = errors.Join(c.Err, err)
	}

	if err != nil {
		return drift.Refused(id, report.Invalid(err))
	}

	if reason := c.Idle(); reason != "" {
		return a.idleTarget(id, c, reason)
	}

	spec, err := c.Unpack()
	if err != nil {
		return drift.Refused(id, err)
	}

	books := a.inventorySync(id, c, spec)

	s, files, err := a.sequence(id, c, spec, books)
	if err != nil {
		return drift.Refused(id, err)
	}

	guarded := func(change drift.Planner) drift.Planner {
		change = a.Claims.Guard(change, id, c.Claimant())
		if c.IsReadOnly() {
			return readOnly{change, c.readOnly}
		}

		return change
	}

	var resources drift.Planner = s
	if spec.Type != "" { // the short form has nothing to order or to name
		resources = single{s.resources[0].target(false), s}
	}

	change := guarded(books.pruning(resources, s))
	if c.Audit {
		return books.keeping(change) // not even pending restarts
	}

	units, files, prunes := books.withPruned(restart.Units{Restart: spec.Services, Reload: spec.Reload}, files)
	if settings(a.env).NoRestart {
		units = restart.Units{}
		files = nil
	}

	pending := a.pending(id, FileName(c.Name), c.sensitive)
	pending.Final = prunes // a unit may go with its file or its package
	pending.DeclaresReload = declaresReload(spec)
	pending.Stops = books.stoppedUnits()

	restarting := pending.After(change, units, files)
	if s.end == len(s.resources) {
		return books.keeping(restarting)
	}

	later := s.rest()
	return books.keeping(staged{Planner: restarting, later: guarded(later), laterNames: later.names()})
}

// declaresReload reports whether a spec with units to reload also has a unit file or a drop-in that says how.
func declaresReload(spec v1alpha1.NodeConfigSpec) bool {
	for _, r := range spec.AllResources() {
		if len(spec.Reload) > 0 && strings.Contains(r.Params["content"]+r.Params["line"], "ExecReload=") {
			return true
		}
	}

	return false
}

// idleTarget returns the target of a NodeConfig that is suspended, or does not select the host.
func (a *Applier) idleTarget(id string, c *Config, reason string) drift.Planner {
	books := a.inventorySync(id, c, v1alpha1.NodeConfigSpec{})
	if c.Suspend {
		return books.keeping(idle{id, reason})
	}

	return books.keeping(books.pruning(idle{id, reason}, nil))
}

// sequence returns the resources of a rendered spec, planned up to a restart in the list, and the files
// that they write.
func (a *Applier) sequence(
	id string,
	c *Config,
	spec v1alpha1.NodeConfigSpec,
	books *inventorySync,
) (_ *sequence, files []string, _ error) {
	hidden := redactor{values: c.Hidden}
	s := &sequence{
		id:          id,
		forecast:    a.forecast,
		prunesFirst: books.prunesEarly(),
		triggers:    newTriggers(a.Tree, c.Name),
		note:        func(note string) { a.env.Note(id, hidden.text(note)) },
	}

	afterRestart := false

	for at, r := range spec.AllResources() {
		resourceHandler, err := a.env.Handlers.Lookup(r.Type)
		if err != nil {
			return nil, nil, fmt.Errorf("%s.type: %w", at, err)
		}

		described := handler.Describe(resourceHandler, r.Params)

		res := a.resource(s, c, resourceHandler, r, described, books.tracker(r))
		s.resources = append(s.resources, res)

		var written []string
		if !skipped(r) {
			written = claims.Files(described.Claims())
		}

		afterRestart = afterRestart || res.barrier
		if !afterRestart {
			s.end++
			files = append(files, written...)
		} else if slices.ContainsFunc(written, a.isUnitFile) {
			return nil, nil, report.Invalid(fmt.Errorf("%s: systemd would not read this file again: move it above the restart", at))
		}
	}

	return s, files, nil
}

func (a *Applier) isUnitFile(name string) bool { return restart.IsUnitFile(&a.Tree.View, name) }

// resource returns an entry of a sequence.
func (a *Applier) resource(
	s *sequence,
	c *Config,
	resourceHandler handler.Handler,
	r v1alpha1.Resource,
	described handler.Resource,
	tracker handler.Tracker,
) *resource {
	if barrier := described.Barrier; barrier || skipped(r) {
		nothing := idle{s.id, "when is false"}
		if barrier {
			nothing.reason = ""
		}

		return &resource{name: r.Name, barrier: barrier, target: func(bool) drift.Planner { return nothing }}
	}

	subject := "" // its first claim
	if len(described.Claims()) == 0 || described.Objects[0].Script != nil {
		subject = r.Type + " " + path.Join(c.Name, r.Name)
	}

	spec := handler.Spec{
		ID:             s.id,
		Subject:        subject,
		Handler:        resourceHandler,
		Params:         r.Params,
		Sensitive:      c.secretResources[r.Name],
		WithholdOutput: c.sensitive,
		CompareLabels:  !c.isKataConfig(),
		Verifier:       a.verifier(c.sensitive),
		Unclaimed:      a.unclaimed,
		Listed:         func(files []string) (file, by string) { return a.Claims.Listed(s.id, files) },
		Note:           s.note,
		Tracker:        tracker,
		Settled:        func() error { return a.Claims.Settled(a.env.Now()) },
	}

	res := &resource{
		name:    r.Name,
		watches: described.Watches,
		isNamed: !hasDefaultName(r.Name, r.Type),
		plain:   handler.IsPlain(resourceHandler),
		redact:  c.redact,
	}

	if a.env.ReadOnly {
		res.step = func(ctx context.Context) forecast.Step { return a.forecastStep(ctx, spec, described.Objects) }
		spec.DryRun = func(ctx context.Context) error { return c.redact(a.forecast.Try(ctx, res.step(ctx))) }
	}

	res.target = func(triggered bool) drift.Planner {
		spec := spec
		spec.Triggered = triggered

		t := a.Handlers.Target(spec)
		if c.sensitive {
			return sensitive{t, redactor{values: c.Hidden}}
		}

		return t
	}

	return res
}

// An idle target does nothing, and reports why if it has a reason.
type idle struct {
	id     string
	reason string
}

func (i idle) ID() string { return i.id }

func (i idle) Observe(context.Context) (declared, observed drift.State, err error) {
	if i.reason == "" {
		return nil, nil, nil
	}

	return drift.State{{Path: drift.Path{"spec"}, Value: drift.Skip{Reason: i.reason}}}, nil, nil
}

func (i idle) Plan(context.Context, drift.Report) ([]drift.Step, error) {
	return nil, nil
}

// Suffix is the extension of all files that Keel writes for a NodeConfig.
const Suffix = ".json"

// JournalDir is the directory of the restart journals, below the host's root.
const JournalDir = "/var/lib/keel/restart"

// FileName returns the state file name for a NodeConfig. Long names are truncated and
// suffixed with a digest.
func FileName(name string) string {
	const limit = 200
	if len(name) > limit {
		sum := sha256.Sum256([]byte(name))
		name = name[:limit] + "~" + hex.EncodeToString(sum[:16])
	}

	return name + Suffix
}

// Journal returns the restart journal in a file of JournalDir.
func (a *Applier) Journal(file string) restart.Journal {
	return restart.NewFile(a.Tree, path.Join(JournalDir, file))
}

// OrphanPrefix starts the ID of an OrphanTarget. It cannot collide with a NodeConfig
// name.
const OrphanPrefix = "restart/"

// OrphanTarget returns a target that completes the restarts of a deleted or unreadable
// NodeConfig. name is the journal's file name without Suffix.
func (a *Applier) OrphanTarget(name string) drift.Planner {
	id := OrphanPrefix + name
	return a.pending(id, name+Suffix, true).Leftover(id) // its NodeConfig may have been sensitive
}

// pending returns the restarts recorded in a file of JournalDir, for the target with
// that ID.
func (a *Applier) pending(id, file string, sensitive bool) restart.Pending {
	pending := restart.Pending{
		Verifier:   a.verifier(sensitive),
		Name:       strings.TrimSuffix(file, Suffix),
		Journal:    a.Journal(file),
		Run:        a.env.Run,
		Query:      a.Handlers.Query(),
		View:       &a.Tree.View,
		Root:       a.env.Root,
		Forget:     a.Handlers.ForgetQueries,
		OnVerified: func(units int) { a.Restarted += units },
		Note:       func(note string) { a.env.Note(id, note) },
	}

	if a.env.ReadOnly {
		pending.Forecast = a.forecast
	}

	return pending
}

// verifier returns the Verifier for a target. A sensitive one shows no unit's log.
func (a *Applier) verifier(sensitive bool) systemd.Verifier {
	v := a.Verifier
	if sensitive {
		v.Sensitive = func(string) bool { return true }
	}

	return v
}

// AgentState is the default directory for status files.
const AgentState = "/var/lib/keel/node-agent"

// unclaimed returns the files that a purge may remove.
func (a *Applier) unclaimed(files []string) (free []string, unknown error) {
	free, unknown = a.unclaimedByDocuments(files)
	if len(free) == 0 || unknown != nil {
		return free, unknown
	}

	all, err := a.owners()
	if err != nil {
		return free, err
	}

	return all.Unclaimed(free)
}

// unclaimedByDocuments wraps claims.Registry.Unclaimed. The CLI also excludes the files that an
// agent has claimed, so that its error lists only removable files.
func (a *Applier) unclaimedByDocuments(files []string) (free []string, unknown error) {
	if !a.cli {
		return a.Claims.Unclaimed(files)
	}

	a.Claims.Complete(a.checkSoleManager(), time.Time{})
	free, unknown = a.Claims.Unclaimed(files)
	agent := claims.NewRegistry(&a.Tree.View)

	if unknown != nil && agent.Load() == nil {
		free, _ = agent.Unclaimed(free) // already failing
	}

	return free, unknown
}

// checkSoleManager returns an error if the host may have NodeConfigs besides the CLI's
// documents.
func (a *Applier) checkSoleManager() error {
	_, err := a.Tree.Lstat(claims.File)
	switch {
	case a.env.ReadErr != nil:
		return a.env.ReadErr
	case err == nil:
		return fmt.Errorf("an agent manages this host: purge through the agent, or remove %s if no agent will run here",
			claims.File)
	case !host.IsMissing(err):
		return fmt.Errorf("check whether an agent manages this host: %w", err)
	}

	return nil
}
