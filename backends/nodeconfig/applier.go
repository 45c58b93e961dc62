package nodeconfig

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/nodeconfig/arrivals"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/change/forecast"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// An Applier builds the targets that apply NodeConfigs to one host. It holds what the targets share: the open root file
// system, the handlers' cache, and the registry of which NodeConfig manages what (Claims).
type Applier struct {
	env  plugin.Env
	Tree *host.Tree
	// Handlers runs the handlers on the host, and caches their queries.
	Handlers *handler.Executor
	// Verifier checks that restarted services stay up.
	Verifier systemd.Verifier
	// Claims holds the claims of all NodeConfigs on the host.
	Claims *claims.Registry
	// Arrivals says when the NodeConfigs reached the host. Awaited needs it.
	Arrivals *arrivals.Log

	// Source names where an agent reads its NodeConfigs. It is empty for the CLI.
	Source string

	Restarted int // number of verified restarts

	forecast *forecast.Forecast // stays empty unless env.ReadOnly is set
	deciders *deciderCache
	cli      bool // opened by the CLI rather than an agent

	// listed is the set of the inventory's list files while a read-only command builds its targets, so that no target
	// tries to read a missing list. It is nil at all other times.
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

	if env.Inform == nil {
		env.Inform = env.Note
	}

	a := &Applier{
		env:      env,
		Tree:     tree,
		Handlers: handler.NewExecutor(env.Root, tree, env.Run).WithUndo(env.Recorder),
		Claims:   claims.NewRegistry(&tree.View),
		forecast: forecast.New(&tree.View),
		deciders: new(deciderCache),
	}

	a.Verifier.Sensitive = a.Claims.SensitiveUnit
	return a, nil
}

// BeginPass prepares for a new pass over the NodeConfigs. It drops the cached observations of the previous pass. If
// that pass was a dry run, it also drops the changes that the dry run predicted.
func (a *Applier) BeginPass() {
	a.Handlers.Forget()
	a.forecast.Reset()
	a.deciders.drop()
}

// Recording returns a copy of the Applier. The copy's targets report their changes to the given recorder.
func (a *Applier) Recording(recorder host.Recorder) *Applier {
	with := *a
	with.Handlers = a.Handlers.WithUndo(recorder)
	with.Restarted = 0

	return &with
}

// Suffix is the extension of all files that Keel writes for a NodeConfig.
const Suffix = ".json"

// JournalDir is the directory on the host in which each NodeConfig lists the service restarts that
// it has yet to do, so that a crash cannot lose them.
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

// Journal gives access to the list of pending service restarts that is stored in the named file in
// JournalDir.
func (a *Applier) Journal(file string) restart.Journal {
	return restart.NewFile(a.Tree, path.Join(JournalDir, file))
}

// OrphanPrefix starts the ID of an OrphanTarget. It cannot collide with a NodeConfig
// name.
const OrphanPrefix = "restart/"

// OrphanTarget returns a drift.Planner that performs the service restarts that a deleted or
// unreadable NodeConfig has left undone. name is the file in JournalDir that lists them, without
// Suffix.
func (a *Applier) OrphanTarget(name string) drift.Planner {
	id := OrphanPrefix + name
	return a.pending(id, name+Suffix, true).Leftover(id) // its NodeConfig may have been sensitive
}

// pending returns the service restarts that the named journal file lists as still to be done. Any notes for the user
// are reported under the given target ID.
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

// verifier returns the Verifier that checks a target's restarted services. If the target may hold secrets, the
// Verifier's errors do not quote the log of any unit.
func (a *Applier) verifier(sensitive bool) systemd.Verifier {
	v := a.Verifier
	if sensitive {
		v.Sensitive = func(string) bool { return true }
	}

	return v
}

// AgentState is the default directory for status files.
const AgentState = "/var/lib/keel/node-agent"

// unclaimed returns those of the files that no NodeConfig manages, and that Keel may therefore
// purge. It considers both the current documents and the NodeConfigs that were applied to the host
// earlier. An error means that the answer is uncertain.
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

// unclaimedByDocuments returns those of the files that none of the loaded NodeConfigs manages. It
// also returns an error if the host may have other NodeConfigs, as when keel apply runs on a host
// with an agent. The caller may then show the files, but must not delete them.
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

// checkSoleManager returns an error if the host may have NodeConfigs that the CLI does not know. That is so if an agent
// manages the host, or if some input could not be read.
func (a *Applier) checkSoleManager() error {
	_, err := a.Tree.Lstat(claims.File)
	switch {
	case a.env.ReadErr != nil:
		return a.env.ReadErr
	case err == nil:
		return fmt.Errorf("an agent manages this host: let the agent apply the NodeConfig that purges, "+
			"or remove %s if no agent will run here",
			claims.File)
	case !host.IsMissing(err):
		return fmt.Errorf("check whether an agent manages this host: %w", err)
	}

	return nil
}
