package packages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/change/running"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/plugins/packages/dpkg"
)

// rebootFlag is how Debian's packages ask for a reboot. The reboot handler looks for it.
const rebootFlag = "/run/reboot-required"

// An upgrade is a request to install the pending updates once.
type upgrade struct {
	dpkg.Selection

	text      string   // the parameter "upgrade"
	noRestart []string // patterns for the full names of units
}

// selectionOf returns the upgrade's selection, limited by the pins of all resources on the host.
func (c client) selectionOf(req handler.Request) (dpkg.Selection, error) {
	s := c.want.upgrade.Selection
	if req.Pins == nil {
		return s, nil
	}

	pins, err := req.Pins()

	s.Forbids = func(name, version string) bool {
		return slices.ContainsFunc(pins[handler.Claim{Kind: handler.KindPackage, Name: name}], func(pattern string) bool {
			return version == "" || !pin{version: pattern}.accepts(version)
		})
	}

	return s, err
}

// ensureUpgrade installs the pending updates, unless the host has already made this upgrade.
func (j *job) ensureUpgrade(ctx context.Context) (changed bool, _ error) {
	if isDone, _, err := j.want.upgrade.recorded(j.call.Files); isDone || err != nil {
		return false, err
	}

	if err := j.observe(ctx); err != nil {
		return false, err
	}

	before := j.found[0].All

	installed, left, err := j.installUpdates(ctx)
	if !mustWait(err) && ctx.Err() == nil {
		_ = j.saveTry(ctx, left) // a full disk must not hide the first cause
	}

	if errors.Is(err, handler.ErrRestored) && j.want.upgrade.Names == nil {
		err = fmt.Errorf("%w; none of these updates is installed, and the parameter exclude can leave a package out", err)
	}

	if err != nil {
		return j.restored || !j.isAt(before), err
	}

	record := j.newRecord(installed, left)
	if err := j.saveRecord(ctx, record); err != nil {
		return true, err
	}

	j.noteUpdates(record)

	if kept := readerOf(j.call.Request).KeptConffiles(ctx, installed); kept != nil {
		j.call.Note("kept your changes to " + handler.Listed(kept) + "; the package's new version of each ends in .dpkg-dist")
	}

	return true, j.requestReboot(ctx, installed)
}

// installUpdates returns all that it has installed, and its last view of the pending updates.
func (j *job) installUpdates(ctx context.Context) (installed host.Transaction, updates dpkg.Updates, _ error) {
	selection, err := j.selectionOf(j.call.Request)
	if err != nil {
		return nil, updates, err
	}

	if err := j.prepareUpgrade(ctx, selection); err != nil {
		return nil, updates, err
	}

	r := readerOf(j.call.Request)

	updates, err = r.Pending(ctx, selection)
	if err == nil {
		j.fixes = updates.Fixes
		installed = updates.First.Transaction
		err = j.installStep(ctx, updates.First)
	}

	if err == nil && installed != nil && updates.Second.Transaction != nil {
		updates, err = r.Pending(ctx, selection)
	}

	if err != nil {
		return nil, updates, err
	}

	return installed.Then(updates.Second.Transaction), updates, j.installStep(ctx, updates.Second)
}

// prepareUpgrade makes room in /boot, completes an interrupted run of dpkg, and refreshes the index. The room comes
// first, because a full /boot is a common reason for the interruption.
func (j *job) prepareUpgrade(ctx context.Context, selection dpkg.Selection) error {
	if err := j.removeUnusedKernels(ctx, selection); mustWait(err) || j.stateUnknown {
		return err
	} else if err != nil {
		j.call.Note("cannot remove the unused kernels: " + err.Error())
	}

	if err := j.repair(ctx); mustWait(err) {
		return err
	} else if err != nil {
		return fmt.Errorf("%s, and Keel cannot complete that: %w; repair or remove that package first", j.found[0].Interrupted, err)
	}

	// One abandoned repository of a third party must not keep the security updates from the host.
	err := j.refreshNow(ctx)
	if partial, ok := errors.AsType[*partialRefreshError](err); ok {
		j.unreachable = partial.repository
		return j.observe(ctx)
	}

	if err != nil {
		j.unreachable = "a security suite, or of all repositories,"
	}

	return err
}

// removeUnusedKernels records nothing, because a copy of these packages would take the room that it is meant to free.
func (j *job) removeUnusedKernels(ctx context.Context, selection dpkg.Selection) error {
	unused, err := readerOf(j.call.Request).UnusedKernels(ctx, selection)
	if unused == nil {
		return err
	}

	change := Change{Action: Remove}
	for _, c := range unused {
		change.Items = append(change.Items, Item{Name: c.Name})
	}

	if err := j.do(ctx, change); err != nil {
		return err
	}

	j.call.Inform("removed the unused kernel packages " + handler.Listed(change.names()))

	return nil
}

func (j *job) installStep(ctx context.Context, step dpkg.Step) error {
	if step.Transaction == nil {
		return nil
	}

	change := Change{Action: Upgrade, Args: step.Args}
	for _, c := range step.Transaction {
		change.Items = append(change.Items, Item{Name: c.Name, Version: c.To})
	}

	if j.call.Final {
		return j.do(ctx, change)
	}

	return j.doTransaction(ctx, change, step.Transaction)
}

// versionChange tells the recorder how to treat the services when this resource changes the versions of packages.
func (j *job) versionChange(ctx context.Context) (*host.VersionChange, error) {
	u := j.want.upgrade
	if u == nil {
		return new(host.VersionChange), nil
	}

	units, err := j.servicesOfExcluded(ctx)

	return &host.VersionChange{IsUpgrade: true, Restarts: !j.call.NoRestart, Spare: append(units, u.noRestart...)}, err
}

// programFile matches the paths of a package that may be programs.
var programFile = regexp.MustCompile(`(?m)^/(?:.*/)?(?:s?bin|libexec)/.+`)

// servicesOfExcluded returns patterns for the services whose units or programs belong to excluded packages. Those may
// be two packages, as for PostgreSQL.
func (j *job) servicesOfExcluded(ctx context.Context) ([]string, error) {
	if _, err := j.call.Files.Lstat("/run/systemd/system"); err != nil || len(j.want.upgrade.Exclude) == 0 {
		return nil, nil
	}

	names, err := readerOf(j.call.Request).Matching(ctx, j.want.upgrade.Exclude)
	if names == nil {
		return nil, err
	}

	files, err := filesOf(ctx, j.call.Request, names)
	if err != nil {
		return nil, err
	}

	units, err := running.Host{Run: j.call.Run}.Executing(ctx, programFile.FindAllString(files, -1))

	for _, unit := range servicesIn(files) {
		units = append(units, strings.Replace(unit, "@.", "@*.", 1))
	}

	return units, err
}

// noteUpdates tells the user which versions the host got, because the mirror may change during a rollout.
func (j *job) noteUpdates(r upgradeRecord) {
	if r.Installed != nil {
		j.call.Inform("upgraded " + handler.Listed(r.Installed))
	} else {
		j.call.Inform("there is no update to install")
	}

	if leftOut := r.describeLeftOut(); leftOut != "" {
		j.call.Note(leftOut)
	}

	if r.Unreachable != "" {
		j.call.Note("the updates of a repository are unknown: cannot fetch " + r.Unreachable)
	}
}

// requestReboot creates rebootFlag after an update of the kernel. On Debian, a kernel does that itself only if
// unattended-upgrades is installed.
func (j *job) requestReboot(ctx context.Context, t host.Transaction) error {
	if _, err := j.call.Files.Lstat("/run/systemd/system"); err != nil {
		return nil // nothing runs in an image
	}

	// An attempt that was killed may have installed the kernel, and then t lacks it.
	hasKernel := slices.ContainsFunc(t, func(c host.PackageChange) bool { return dpkg.IsKernel(c.Name) })

	_, err := j.call.Files.Lstat(rebootFlag)
	if err != nil && (hasKernel || readerOf(j.call.Request).HasNewKernel(ctx)) {
		_, err = j.call.Tree.Put(ctx, rebootFlag, strings.NewReader(""), host.Attr{})
	}

	if err == nil {
		j.call.Note("the updates take full effect only after a reboot")
	}

	if host.IsMissing(err) {
		return nil
	}

	return err
}

// unitPattern matches the name of a unit in which "*" stands for any text.
var unitPattern = regexp.MustCompile(`^[\w:.@*\\-]+$`)

// readUpgrade parses the parameters of a resource with "upgrade".
func readUpgrade(v *handler.Values) *upgrade {
	u := new(upgrade)
	u.text, _ = v.Required("upgrade", "2027-01")
	u.Security = v.Flag("security")

	if len(u.text) > maxText {
		v.Fail("upgrade", "is longer than %d bytes", maxText)
	}

	for _, key := range []string{"version", "ensure", "hold"} {
		if _, set := v.Params[key]; set {
			v.Fail(key, "cannot be combined with upgrade: use a resource of its own")
		}
	}

	_, hasName := v.Params["name"]
	if _, hasNames := v.Params["names"]; hasName || hasNames {
		for _, p := range readPins(v) {
			u.Names = append(u.Names, p.name)
		}
	}

	if names, _ := v.Get("names"); strings.Contains(names, "=") {
		v.Fail("names", "a version cannot be combined with upgrade: use a resource of its own")
	}

	exclude, _ := v.Get("exclude")
	for _, word := range handler.List(exclude) {
		if name, version, _ := strings.Cut(word, "="); nameForm.MatchString(name) && versionForm.MatchString(version) && !strings.Contains(version, "*") {
			u.ExcludeVersions = append(u.ExcludeVersions, word)
		} else {
			u.Exclude = append(u.Exclude, word)
		}
	}

	newSeries, _ := v.Get("newSeries")
	u.NewSeries = handler.List(newSeries)

	checkPatterns(v, "exclude", u.Exclude)
	checkPatterns(v, "newSeries", u.NewSeries)

	units, _ := v.Get("noRestart")
	for _, pattern := range handler.List(units) {
		if !unitPattern.MatchString(pattern) {
			v.Fail("noRestart", `%s is not the name of a service: write a name, in which "*" stands for any text`, v.Show(pattern))
		}

		u.noRestart = append(u.noRestart, systemd.FullName(pattern))
	}

	return u
}

// checkPatterns checks the names of packages, in which "*" stands for any text.
func checkPatterns(v *handler.Values, key string, patterns []string) {
	for _, pattern := range patterns {
		if !nameForm.MatchString(strings.ReplaceAll(pattern, "*", "x")) {
			v.Fail(key, `%s is not the name of a package: write a name, in which "*" stands for any text`, v.Show(pattern))
		}
	}
}

var errUpgradeNeedsApt = errors.New("upgrade: only apt can install pending updates with a rollback: use the distribution's updater on this host")
