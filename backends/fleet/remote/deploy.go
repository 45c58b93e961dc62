package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/fleet/protocol"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

const (
	// confirmWithin is how long a host waits for the client's new login.
	confirmWithin = 2 * time.Minute
	// longestRun bounds one run of keel. The watchdog of a confirmation ends a change after about as long.
	longestRun = time.Hour
)

// applied is the part of the output of keel apply -o json that matters here.
type applied struct {
	Results  []report.Result `json:"results"`
	Warnings []string        `json:"warnings"`
	transaction.Summary
}

func (s *server) run(ctx context.Context, argv ...string) ([]byte, error) {
	return s.env.Run.Run(ctx, command.Cmd{Argv: argv, Env: os.Environ(), Timeout: longestRun, MaxOutput: protocol.MaxSize})
}

// runApply runs keel apply, or a command that ends in it. A document that only needs a reboot has not failed.
func (s *server) runApply(ctx context.Context, argv ...string) (r protocol.Response, _ error) {
	out, err := s.run(ctx, append(argv, "--output", "json")...)

	var a applied
	if json.Unmarshal(out, &a) != nil || len(a.Results) == 0 {
		return r, errors.Join(errors.New("keel apply has no result"), explained(err))
	}

	r.Results = slices.DeleteFunc(a.Results, func(r report.Result) bool { return r.Result == report.Unchanged })
	r.Warnings = a.Warnings
	r.Change = a.Number
	r.Unconfirmed = a.ConfirmWithin != ""

	var failed []string

	for _, result := range r.Results {
		if result.Result == report.NotStarted || (result.Result == report.Failed && !result.NeedsReboot) {
			failed = append(failed, result.Target)
		}
	}

	if exit, ok := errors.AsType[*command.ExitError](err); ok && failed != nil {
		return r, report.Exitf(exit.Code, "%d of its documents failed", len(failed))
	}

	if slices.ContainsFunc(r.Results, func(r report.Result) bool { return r.NeedsReboot }) {
		return r, nil
	}

	return r, explained(err)
}

// explained replaces the error of a run of keel with what that has said, and keeps its exit code.
func explained(err error) error {
	if exit, ok := errors.AsType[*command.ExitError](err); ok {
		return &report.ExitError{Code: exit.Code, Err: command.Diagnosed(err, exit.Stderr, fmt.Sprint("exit code ", exit.Code))}
	}

	return err
}

func (s *server) preview(ctx context.Context, site *protocol.Site) (none protocol.Response, _ error) {
	if site == nil {
		return none, errors.New("the request has no site")
	}

	s.site = site

	installed, err := s.installed()
	if err != nil {
		return none, err
	}

	argv := []string{s.self, "apply", "--dry-run", "-f", siteDir}

	if !installed.HasSameFiles(*site) {
		if err := s.stage(ctx, *site); err != nil {
			return none, err
		}

		argv = append(argv, "--facts", incomingDir+"/facts.yaml")

		// Keel notices a deleted document only in the folder that it has applied, so the new site must seem to be there.
		// No other process sees the mount.
		if s.has(siteDir) {
			const mounted = `mount -n --bind "$0/site" "$1"; shift; exec "$@"`
			argv = append([]string{"unshare", "--mount", "sh", "-ec", mounted, incomingDir, siteDir}, argv...)
		} else {
			argv[slices.Index(argv, siteDir)] = incomingDir + "/site"
		}
	}

	r, err := s.runApply(ctx, argv...)
	if err != nil {
		return r, err
	}

	var names []string
	for _, nc := range site.NodeConfigs() {
		names = append(names, nc.Name)
	}

	r.Pruned, err = nodeconfig.PrunedFromFolder(s.tree, siteDir, names)

	return r, err
}

func (s *server) apply(ctx context.Context, started time.Time) (none protocol.Response, _ error) {
	if s.site == nil {
		return none, errors.New("a preview must come first (a bug in Keel)")
	}

	none.Reverted = true

	if err := transaction.CheckIdle(s.env, s.tree); err != nil {
		return none, err
	}

	rec, err := s.begin(ctx, started)
	if err != nil {
		return none, errors.Join(err, s.revert(ctx))
	}

	_, _ = s.tree.Own().Put(ctx, watchdog.KeepFile, strings.NewReader(""), host.Attr{Parents: 0o700}) // it only saves time

	// It tells the commit behind an entry of keel history.
	_, _ = s.env.Run.Run(ctx, command.Cmd{Argv: []string{"logger", "-t", "keel-deploy", "applying " + s.site.Commit}})

	r, err := s.runApply(ctx, s.self, "apply", "-f", siteDir, "--confirm-within", confirmWithin.String())
	if err != nil {
		return s.failed(ctx, r, err)
	}

	if slices.ContainsFunc(r.Results, func(r report.Result) bool { return r.NeedsReboot }) {
		err = s.put(ctx, s.tree, rebootSentinel, []byte("A NodeConfig needs a reboot.\n"), 0o644)
	}

	if r.Unconfirmed {
		rec.Pending.Change = r.Change
		return r, errors.Join(err, s.save(ctx, rec))
	}

	rec.Pending.Change = 0

	return r, errors.Join(err, s.complete(ctx, rec))
}

// begin records the way back, and then installs the previewed site.
func (s *server) begin(ctx context.Context, started time.Time) (record, error) {
	rec, err := s.load()
	if err != nil {
		return rec, err
	}

	installed, err := s.installed()
	if err != nil {
		return rec, err
	}

	rec.Pending = &deployment{
		Deployment: protocol.Deployment{Commit: s.site.Commit, Time: started},
		Change:     history.Open(s.tree).Newest() + 1,
	}

	isInstalled := installed.HasSameFiles(*s.site)

	if !isInstalled || installed.Commit != s.site.Commit {
		rec.Pending.Before = "a"
		if rec.Last != nil && rec.Last.Before == "a" {
			rec.Pending.Before = "b"
		}

		err = siteFormat().Save(ctx, s.tree.Own(), backupOf(rec.Pending.Before), installed, host.Attr{Parents: 0o755})
	}

	if err == nil {
		err = s.save(ctx, rec)
	}

	if err == nil && !isInstalled {
		err = s.install(ctx, *s.site)
	}

	return rec, err
}

// failed reverts a change that has failed, without waiting for its confirmation to expire.
func (s *server) failed(ctx context.Context, r protocol.Response, cause error) (protocol.Response, error) {
	err := s.revert(ctx)

	r.Unconfirmed = false
	r.Reverted = err == nil

	if e, _ := history.Open(s.tree).Load(r.Change); slices.ContainsFunc(e.Documents, isInEffect) {
		r.Reverted = false
	}

	return r, errors.Join(cause, err)
}

func isInEffect(d *history.Document) bool { return d.Result.InEffect() }

// revert ends the pending deployment or undo, and returns to the site from before.
func (s *server) revert(ctx context.Context) error {
	rec, err := s.load()
	if err != nil || rec.Pending == nil {
		return err
	}

	var incomplete error

	// Any newer change that awaits a confirmation is somebody else's.
	if transaction.CheckIdle(s.env, s.tree) != nil && history.Open(s.tree).Newest() <= rec.Pending.Change {
		_, err := s.run(ctx, s.self, "undo")
		incomplete = explained(err)
	}

	if !rec.Pending.IsUndone {
		if err := s.restore(ctx, rec.Pending.Before); err != nil {
			return errors.Join(incomplete, err)
		}
	}

	rec.Pending = nil

	return errors.Join(incomplete, s.save(ctx, rec))
}

// recoverLost ends what a lost client has left pending. If that change was confirmed, only its record is missing.
func (s *server) recoverLost(ctx context.Context) error {
	rec, err := s.load()
	if err != nil || rec.Pending == nil {
		return err
	}

	e, _ := history.Open(s.tree).Load(rec.Pending.Change) // a missing entry has no documents
	isOther := func(d *history.Document) bool { return d.State() != history.Applied }

	if len(e.Documents) > 0 && !slices.ContainsFunc(e.Documents, isOther) {
		return s.complete(ctx, rec)
	}

	return s.revert(ctx)
}

// confirm keeps the pending change, if this connection is newer than that change.
func (s *server) confirm(ctx context.Context) error {
	unlock, err := s.env.Lock(ctx, s.tree, "keel fleet")
	if err != nil {
		return err
	}
	defer unlock()

	rec, err := s.load()
	if err != nil {
		return err
	}

	errGone := errors.New("the change was reverted before its confirmation")
	if rec.Pending == nil || history.Open(s.tree).Newest() > rec.Pending.Change {
		return errGone
	}

	switch isConfirmed, err := transaction.Confirm(ctx, s.env, s.tree); {
	case err != nil:
		return err
	case !isConfirmed:
		return errGone
	default:
		return s.complete(ctx, rec)
	}
}

// complete records that the pending deployment or undo is in effect.
func (s *server) complete(ctx context.Context, rec record) (err error) {
	done := rec.Pending
	rec.Pending = nil

	switch {
	case done.IsUndone:
		rec.Last.IsUndone = true
		rec.Reboot = nil
		err = s.restore(ctx, rec.Last.Before)
	case done.Before != "": // otherwise the host had this commit already, and only drift was corrected
		rec.Last = done
		rec.Reboot = nil
		err = s.setCommit(ctx, done.Commit)
	}

	if err != nil {
		return err
	}

	return s.save(ctx, rec)
}
