package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/cmd/cli/internal/updates"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

const (
	nodeConfigKind = "NodeConfig"
	upgradeFile    = "/etc/keel/upgrade.yaml"

	// maxEqualFailures is the number of tries in a row with the same error, after which the cause is taken to lie with
	// the host, and not with a package.
	maxEqualFailures = 3
)

type upgradeSettings struct {
	File        string        `flag:"nodeconfig" usage:"file with the NodeConfig that chooses the updates and has the health checks; the default may be missing"`
	All         bool          `flag:"all-updates" usage:"install all updates, and not only the security updates"`
	DryRun      bool          `flag:"dry-run" usage:"show the planned changes without making them"`
	RetryBroken bool          `flag:"retry-broken" usage:"try the versions that have failed in the last week again"`
	RebootAt    string        `flag:"reboot-at" usage:"if nothing has failed and the host needs a reboot, schedule one for this time; such as 04:00, or now"`
	LockTimeout time.Duration `flag:"lock-timeout" usage:"how long to wait for the host lock; 0 fails immediately"`
}

func (a *app) upgradeCommand(kind plugin.Kind) *cobra.Command {
	s := &upgradeSettings{File: upgradeFile, LockTimeout: defaultLockTimeout}
	ofKind := kind.Settings()

	cmd := &cobra.Command{
		Use:   "upgrade [flags]",
		Short: "Install the pending updates of this host, and roll back those that break it",
		Long: `Install the pending security updates of this Debian or Ubuntu host, restart the
services that use them, and roll back those that break a service.
keel-upgrade.timer runs this command every night. It does not update Keel.

The NodeConfig in ` + upgradeFile + `, if there is one, chooses the updates
instead. Keel applies it with a new text in its parameter upgrade.

If the updates fail together, Keel tries those of each source package alone, so
that a broken one holds back no others. Each try is a change in keel history.
A version that fails alone is left out for a week, unless a newer one comes. The
exit code is 16 for as long as it is pending.`,
		Example: `  # As root, list all pending updates
  keel upgrade --all-updates --dry-run

  # As root, install the security updates, and reboot at four if they need that
  keel upgrade --reboot-at 04:00`,
		Args:                  noArgs,
		DisableFlagsInUseLine: true,
	}

	return a.withSettings(cmd, "upgrade", func(cmd *cobra.Command, _ []string) error {
		if _, err := time.Parse("15:04", s.RebootAt); err != nil && s.RebootAt != "" && s.RebootAt != "now" {
			return usagef("--reboot-at must be a time such as 04:00, or now")
		}

		u := upgradeRun{app: a, upgradeSettings: s, kind: kind, kindSettings: ofKind}

		return u.run(cmd.Context())
	}, s, ofKind)
}

// An upgradeRun holds the state of one keel upgrade, which may apply its NodeConfig several times.
type upgradeRun struct {
	*app
	*upgradeSettings
	kind         plugin.Kind
	kindSettings any

	env     plugin.Env
	content []byte // of the NodeConfig
	broken  updates.Broken
}

func (u *upgradeRun) run(ctx context.Context) (err error) {
	u.env, err = u.withHost(u.app.env(u.log()), "root", "/", command.Auto, u.DryRun)
	if err != nil {
		return err
	}

	u.content, err = localfile.ReadInput(ctx, u.File, u.in)

	switch {
	case errors.Is(err, fs.ErrNotExist) && u.File == upgradeFile && !localfile.IsSymlink(u.File):
		u.content = []byte(updates.Default)
	case err != nil:
		return exitWith(report.ExitUnreadable, report.Named(u.File, err))
	}

	tree, err := host.OpenTree(u.env.Root)
	if err != nil {
		return err
	}
	defer tree.Close() //nolint:errcheck // all writes are synced

	if !u.RetryBroken {
		u.broken = updates.LoadBroken(tree, u.now())
	}

	whole, err := u.try(ctx, nil)
	if u.DryRun || (err != nil && !u.mayGoOn(ctx, whole, err)) {
		return err
	}

	known := len(u.broken.Failures)

	if err != nil {
		err = u.tryEachAlone(ctx, whole, err)
	}

	if err != nil && len(u.broken.Failures) == known {
		return err // no package is to blame, and an earlier one must not hide the cause
	}

	if err == nil {
		err = u.scheduleReboot(ctx)
	}

	// Each try has printed its own error.
	if broken := u.reportBroken(ctx, tree); broken != nil && (err == nil || isSilent(err)) {
		return broken
	}

	if err != nil {
		return err
	}

	// keel status reports the last night's failure until then. The unit may be missing.
	_ = command.Systemd(u.env.Run).ResetFailed(ctx, "keel-upgrade.service")

	return nil
}

// documents returns the NodeConfig with the parameters of one try.
func (u *upgradeRun) documents(names []string, exclude []updates.Update) ([]document, error) {
	docs, err := split(localfile.InputName(u.File), u.content)
	if err != nil {
		return nil, exitWith(report.ExitUnreadable, report.Named(u.File, err))
	}

	absolute, _ := filepath.Abs(u.File) // it only matters for a file that the document names
	locate(docs, absolute, "")
	u.app.documents().checkKinds(docs)

	var values []*apidoc.Value
	for _, d := range docs {
		values = append(values, d.doc.Value)
	}

	text := "run-" + u.now().Format("2006-01-02T15:04:05.000")

	if err := (updates.Edit{Text: text, All: u.All, Names: names, Exclude: exclude}).Apply(values); err != nil {
		return nil, exitWith(report.ExitInvalid, report.Named(u.File, err))
	}

	return docs, nil
}

// try applies the NodeConfig once. The run is nil if it could not begin.
func (u *upgradeRun) try(ctx context.Context, names []string) (*applyRun, error) {
	docs, err := u.documents(names, u.broken.Updates())
	if err != nil {
		return nil, err
	}

	s := &applySettings{DryRun: u.DryRun, LockTimeout: u.LockTimeout, Output: output.FormatText}
	s.kindSettings = map[string]any{u.kind.Name: u.kindSettings}
	s.ConfirmWithin = "0" // the next try could not begin, and the caller's login is tested anyway

	run := u.newApplyRun("keel upgrade", s, u.env)

	return run, run.apply(ctx, docs)
}

// mayGoOn reports whether a try has failed, and has left a host on which further updates can be tried.
func (u *upgradeRun) mayGoOn(ctx context.Context, run *applyRun, err error) bool {
	return run != nil && codeOf(err) == report.ExitFailed && ctx.Err() == nil && !run.summary.IsDamaged
}

// tryEachAlone installs the updates that are still pending one by one, after they have failed together. It adds those
// that are rolled back to u.broken.
func (u *upgradeRun) tryEachAlone(ctx context.Context, whole *applyRun, together error) (failure error) {
	groups, err := u.pending(ctx, u.broken.Updates())
	if err != nil || len(groups) == 0 {
		return cmp.Or(err, together)
	}

	var broken []updates.Update
	var cause string

	equalFailures := 0

	for i, group := range groups {
		run := whole
		err := together

		if len(groups) > 1 {
			_, _ = fmt.Fprintf(u.out, "\ntrying %s alone (%d of %d)\n", strings.Join(updates.Names(group), ", "), i+1, len(groups))
			run, err = u.try(ctx, updates.Names(group))
		}

		if err == nil {
			cause = ""
			continue
		}

		if !u.mayGoOn(ctx, run, err) {
			return err
		}

		failure = err

		if run.summary.Number != 0 { // and not just a failed download, for example
			broken = append(broken, group...)
		}

		if run.firstCause() != cause {
			cause = run.firstCause()
			equalFailures = 0
		}

		equalFailures++

		if equalFailures == maxEqualFailures {
			return fmt.Errorf("%d updates in a row have failed in the same way, so the cause is on this host", maxEqualFailures)
		}
	}

	u.broken.Add(broken, u.now())

	return failure
}

// reportBroken stores the failed updates that are still pending, and returns an error if there are any.
func (u *upgradeRun) reportBroken(ctx context.Context, tree *host.Tree) error {
	if len(u.broken.Failures) > 0 {
		groups, err := u.pending(ctx, nil)
		if err != nil {
			return err
		}

		u.broken.Keep(slices.Concat(groups...))
	}

	if err := u.broken.Save(ctx, tree); err != nil || len(u.broken.Failures) == 0 {
		return err
	}

	return fmt.Errorf("not updated: %s\nKeel leaves these versions out for a week; to try them again now, run keel upgrade --retry-broken",
		strings.Join(updates.Names(u.broken.Updates()), ", "))
}

// firstCause returns the first error of a run, without the description of its rollback.
func (run *applyRun) firstCause() string {
	for _, r := range run.results.List {
		if r.Error != "" {
			cause, _, _ := strings.Cut(r.Error, ";")
			return cause
		}
	}

	return ""
}

// pending returns the packages that the NodeConfig would still update, by their source.
func (u *upgradeRun) pending(ctx context.Context, exclude []updates.Update) ([][]updates.Update, error) {
	docs, err := u.documents(nil, exclude)
	if err != nil {
		return nil, err
	}

	env := u.env
	env.Settings = u.kindSettings

	var findings drift.Report

	for _, b := range u.catalog().batches(docs) {
		targets, _ := b.targets(ctx, env) // the first try has shown the errors

		for _, result := range checkAll(ctx, targets) {
			findings = append(findings, result.Before...)
		}
	}

	return updates.Pending(ctx, env.Run, findings)
}

func (u *upgradeRun) scheduleReboot(ctx context.Context) error {
	if _, err := os.Lstat("/run/reboot-required"); err != nil || u.RebootAt == "" {
		return nil
	}

	if _, err := u.env.Run.Run(ctx, command.Cmd{Argv: []string{"shutdown", "-r", u.RebootAt}}); err != nil {
		return fmt.Errorf("schedule the reboot: %w", err)
	}

	_, _ = fmt.Fprintf(u.out, "scheduled a reboot (%s); shutdown -c cancels it\n", u.RebootAt)

	return nil
}
