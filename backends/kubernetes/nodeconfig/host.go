package nodeconfig

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/claims"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/restart"
	"github.com/tlspu/keel/core/systemd"
)

// Host is an opened root file system to which NodeConfigs are applied.
type Host struct {
	env  plugin.Env
	Tree *host.Tree
	// Handlers is the view of the host that handlers share.
	Handlers *handler.Host
	// Verifier checks that restarted services stay up.
	Verifier systemd.Verifier
	// Claims holds the claims of all NodeConfigs on the host.
	Claims *claims.Registry

	Restarted int // number of verified restarts

	cli bool // opened by the CLI rather than an agent
}

// OpenHost opens env.Root. Long-running callers must close Tree.
func OpenHost(env plugin.Env) (*Host, error) {
	tree, err := host.OpenTree(env.Root)
	if err != nil {
		return nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	if env.Note == nil {
		env.Note = func(string, string) {}
	}

	h := &Host{
		env:      env,
		Tree:     tree,
		Handlers: handler.NewHost(env.Root, tree, env.Run),
		Claims:   claims.NewRegistry(&tree.View),
	}

	h.Verifier.Sensitive = h.Claims.SensitiveUnit
	return h, nil
}

// Recording returns a copy of m whose targets record their changes in log.
func (m *Host) Recording(log *host.UndoLog) *Host {
	with := *m
	with.Handlers = m.Handlers.WithUndo(log)
	with.Restarted = 0

	return &with
}

// Target returns the target for a NodeConfig with content c. If c is invalid or in
// conflict according to m.Claims, every run fails.
func (m *Host) Target(id string, c *Config) drift.Planner {
	err := m.Claims.Conflict(id)
	if c.Err != nil && id != c.Source {
		err = errors.Join(c.SourceErr(), err)
	} else {
		err = errors.Join(c.Err, err)
	}

	if err != nil {
		return drift.Refused(id, report.Invalid(err))
	}

	if reason := c.Idle(); reason != "" {
		return idle{id, reason}
	}

	spec, err := c.Unpack()
	if err != nil {
		return drift.Refused(id, err)
	}

	change, files, err := m.change(id, c, spec)
	if err != nil {
		return drift.Refused(id, err)
	}

	inner := m.Claims.Guard(change, id, c.Claimant())
	if c.IsReadOnly() {
		inner = readOnly{inner, c.readOnly}
	}
	if c.Audit {
		return inner // not even pending restarts
	}

	units := restart.Units{Restart: spec.Services, Reload: spec.Reload}
	if settings(m.env).NoRestart {
		units = restart.Units{}
		files = nil
	}

	return m.pending(id, FileName(c.Name), c.sensitive).After(inner, units, files)
}

// change returns the target that applies the resources of a rendered spec, and the files
// that it writes.
func (m *Host) change(id string, c *Config, spec v1alpha1.NodeConfigSpec) (_ drift.Planner, files []string, _ error) {
	hidden := redactor{values: c.Hidden}
	s := &sequence{
		id:       id,
		triggers: newTriggers(m.Tree, c.Name),
		note:     func(note string) { m.env.Note(id, hidden.text(note)) },
	}

	for at, r := range spec.AllResources() {
		h, err := m.env.Handlers.Lookup(r.Type)
		if err != nil {
			return nil, nil, fmt.Errorf("%s.type: %w", at, err)
		}

		if skipped(r) {
			s.resources = append(s.resources, &resource{
				name:   r.Name,
				target: func(bool) drift.Planner { return idle{id, "when is false"} },
			})

			continue
		}

		target := func(triggered bool) drift.Planner {
			t := m.Handlers.Target(handler.Spec{
				ID:        id,
				Handler:   h,
				Params:    r.Params,
				Sensitive: c.secretResources[r.Name],
				Triggered: triggered,
				Verifier:  m.verifier(c.sensitive),
				Unclaimed: m.unclaimed,
				Note:      s.note,
				Settled:   func() error { return m.Claims.Settled(m.env.Now()) },
			})

			if c.sensitive {
				return sensitive{t, hidden}
			}

			return t
		}

		s.resources = append(s.resources, &resource{
			name:    r.Name,
			target:  target,
			watches: watches(h, r.Params),
			plain:   handler.IsPlain(h),
		})

		files = append(files, claims.Files(h, r.Params)...)
	}

	if len(spec.Resources) == 0 { // the short form has nothing to order or to name
		return s.resources[0].target(false), files, nil
	}

	return s, files, nil
}

// An idle target does nothing and reports why.
type idle struct {
	id     string
	reason string
}

func (s idle) ID() string { return s.id }

func (s idle) Observe(context.Context) (declared, observed drift.State, err error) {
	return drift.State{{Path: drift.Path{"spec"}, Value: drift.Skip{Reason: s.reason}}}, nil, nil
}

func (s idle) Plan(context.Context, drift.Report) ([]drift.Step, error) {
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
func (m *Host) Journal(file string) restart.Journal {
	return restart.NewFile(m.Tree, path.Join(JournalDir, file))
}

// OrphanPrefix starts the ID of an OrphanTarget. It cannot collide with a NodeConfig
// name.
const OrphanPrefix = "restart/"

// OrphanTarget returns a target that completes the restarts of a deleted or unreadable
// NodeConfig. name is the journal's file name without Suffix.
func (m *Host) OrphanTarget(name string) drift.Planner {
	id := OrphanPrefix + name
	return m.pending(id, name+Suffix, true).Leftover(id) // its NodeConfig may have been sensitive
}

// pending returns the restarts recorded in a file of JournalDir, for the target with
// that ID.
func (m *Host) pending(id, file string, sensitive bool) restart.Pending {
	return restart.Pending{
		Verifier:   m.verifier(sensitive),
		Name:       strings.TrimSuffix(file, Suffix),
		Journal:    m.Journal(file),
		Run:        m.env.Run,
		Query:      m.Handlers.Query(),
		View:       &m.Tree.View,
		Root:       m.env.Root,
		Forget:     m.Handlers.ForgetQueries,
		OnVerified: func(units int) { m.Restarted += units },
		Note:       func(note string) { m.env.Note(id, note) },
	}
}

// verifier returns the Verifier for a target. A sensitive one shows no unit's log.
func (m *Host) verifier(sensitive bool) systemd.Verifier {
	v := m.Verifier
	if sensitive {
		v.Sensitive = func(string) bool { return true }
	}

	return v
}

// AgentState is the default directory for status files.
const AgentState = "/var/lib/keel/node-agent"

// unclaimed wraps claims.Registry.Unclaimed. The CLI also excludes the files that an
// agent has claimed, so that its error lists only removable files.
func (m *Host) unclaimed(files []string) (free []string, unknown error) {
	if !m.cli {
		return m.Claims.Unclaimed(files)
	}

	m.Claims.Complete(m.checkSoleManager(), time.Time{})
	free, unknown = m.Claims.Unclaimed(files)
	agent := claims.NewRegistry(&m.Tree.View)

	if unknown != nil && agent.Load() == nil {
		free, _ = agent.Unclaimed(free) // already failing
	}

	return free, unknown
}

// checkSoleManager returns an error if the host may have NodeConfigs besides the CLI's
// documents.
func (m *Host) checkSoleManager() error {
	_, err := m.Tree.Lstat(claims.File)
	switch {
	case m.env.ReadErr != nil:
		return m.env.ReadErr
	case err == nil:
		return fmt.Errorf("an agent manages this host: purge through the agent, or remove %s if no agent will run here",
			claims.File)
	case !host.IsMissing(err):
		return fmt.Errorf("check whether an agent manages this host: %w", err)
	}

	return nil
}
