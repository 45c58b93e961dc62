package cli

import (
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
The exit code is 16 if an update has failed then too.`,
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
	text    string // for the parameter upgrade
}

func (u *upgradeRun) run(ctx context.Context) (err error) {
	u.text = "run-" + u.now().Format("2006-01-02T15:04:05.000")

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

	whole, err := u.try(ctx, nil)
	if u.mayGoOn(ctx, whole, err) {
		err = u.tryEachAlone(ctx, err)
	}

	if err != nil || u.DryRun {
		return err
	}

	return u.scheduleReboot(ctx)
}

// documents returns the NodeConfig for an upgrade of the named packages, or of all that it selects.
func (u *upgradeRun) documents(names []string) ([]document, error) {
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

	if err := (updates.Edit{Text: u.text, All: u.All, Names: names}).Apply(values); err != nil {
		return nil, exitWith(report.ExitInvalid, report.Named(u.File, err))
	}

	return docs, nil
}

// try applies the NodeConfig once. The run is nil if it could not begin.
func (u *upgradeRun) try(ctx context.Context, names []string) (*applyRun, error) {
	docs, err := u.documents(names)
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
	return run != nil && codeOf(err) == report.ExitFailed && ctx.Err() == nil && !u.DryRun && !run.summary.IsDamaged
}

// tryEachAlone installs the updates that are still pending one by one, after they have failed together.
func (u *upgradeRun) tryEachAlone(ctx context.Context, together error) error {
	groups, err := u.pending(ctx)
	if err != nil || len(groups) < 2 {
		return errors.Join(err, together)
	}

	var failed, causes []string

	for i, names := range groups {
		_, _ = fmt.Fprintf(u.out, "\ntrying %s alone (%d of %d)\n", strings.Join(names, ", "), i+1, len(groups))

		run, err := u.try(ctx, names)
		if err == nil {
			causes = nil
			continue
		}

		if !u.mayGoOn(ctx, run, err) {
			return err
		}

		failed = append(failed, names...)
		causes = append(causes, run.firstError())

		if last := causes[max(0, len(causes)-maxEqualFailures):]; len(last) == maxEqualFailures && len(slices.Compact(slices.Clone(last))) == 1 {
			return fmt.Errorf("%d updates in a row have failed in the same way, so the others were not tried", maxEqualFailures)
		}
	}

	if failed == nil {
		return nil
	}

	return fmt.Errorf("not updated: %s\nthe next run tries again; to stop that, run apt-mark hold %s",
		strings.Join(failed, ", "), strings.Join(failed, " "))
}

func (run *applyRun) firstError() string {
	for _, r := range run.results.List {
		if r.Error != "" {
			return r.Error
		}
	}

	return ""
}

// pending returns the packages that the NodeConfig would still update, by their source.
func (u *upgradeRun) pending(ctx context.Context) ([][]string, error) {
	docs, err := u.documents(nil)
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
