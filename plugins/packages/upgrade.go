package packages

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/plugins/packages/dpkg"
)

const (
	// upgradesDir has an upgradeRecord for each upgrade that the host has made.
	upgradesDir = "/var/lib/keel/packages/upgrades"
	// rebootFlag is how Debian's packages ask for a reboot. The reboot handler looks for it.
	rebootFlag = "/run/reboot-required"
)

// An upgrade is a request to install the pending updates once.
type upgrade struct {
	dpkg.Selection

	text string // the parameter "upgrade"
}

// An upgradeRecord says that the host has made an upgrade. An undo or a rollback deletes the record.
type upgradeRecord struct {
	Text string    `json:"text"`
	Time time.Time `json:"time"`
	// Excluded lists the patterns that every run with this text has excluded. Those packages are still owed to a resource
	// that has the same text, and does not exclude them.
	Excluded []string `json:"excluded,omitempty"`
}

func (u *upgrade) includes(pattern string) bool { return !slices.Contains(u.Exclude, pattern) }

// scope returns the start of the names of the records. It keeps a resource for security updates, for example, apart from
// one for all updates that happens to have the same text.
func (u *upgrade) scope() string {
	return digest(fmt.Sprint(u.Security, slices.Sorted(slices.Values(u.Names))))
}

func (u *upgrade) file() string { return path.Join(upgradesDir, u.scope()+"-"+digest(u.text)+".json") }

func digest(text string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(text))) }

// recorded reports whether the host has made this upgrade, and returns the text of its latest upgrade with the same
// scope, or "".
func (u *upgrade) recorded(files *host.View) (isDone bool, latestText string, _ error) {
	names, err := files.List(upgradesDir)
	if err != nil && !host.IsMissing(err) {
		return false, "", err
	}

	var latest upgradeRecord

	for _, name := range names {
		if !strings.HasPrefix(name, u.scope()) {
			continue
		}

		var r upgradeRecord
		if err := recordFormat().Load(files, path.Join(upgradesDir, name), &r); statefile.IsCorrupt(err) {
			return false, "", fmt.Errorf("%w: remove that file, which lets its upgrade run again", err)
		} else if err != nil {
			return false, "", err
		}

		isDone = isDone || (r.Text == u.text && !slices.ContainsFunc(r.Excluded, u.includes))

		if r.Time.After(latest.Time) {
			latest = r
		}
	}

	return isDone, latest.Text, nil
}

// observeUpgrade returns the field "upgrade". Until the host has made the upgrade, it also returns a field for each
// pending update, according to the package index as it is.
func (c client) observeUpgrade(ctx context.Context, req handler.Request) (declared, observed drift.State, _ error) {
	u := c.want.upgrade
	field := drift.Path{"upgrade"}

	isDone, latest, err := u.recorded(req.Files)

	switch {
	case err != nil:
		return nil, nil, err
	case isDone && latest != u.text:
		hint := fmt.Sprintf("the packages of upgrade %q remain: to go back, run keel undo, or in a cluster keel rollout undo", latest)

		return drift.State{{Path: field, Value: drift.Skip{Reason: "it was installed earlier"}}}, drift.State{{Path: field, Hint: hint}}, nil
	case isDone:
		return drift.State{{Path: field, Value: u.text}}, drift.State{{Path: field, Value: u.text}}, nil
	}

	if _, err := c.observe(ctx, req); err != nil { // waits while a transaction is running
		return nil, nil, err
	}

	found := drift.Field{Path: field}
	if latest != "" && latest != u.text { // the latter after an exclusion was removed
		found.Value = latest
	}

	// Ensure first repairs dpkg and refreshes the index, which may cure the error.
	updates, err := readerOf(req).Pending(ctx, u.Selection)
	if err != nil {
		found.Hint = "cannot list the pending updates: " + err.Error()
		updates = dpkg.Updates{}
	} else if isStale, _ := c.stale(req.Files); isStale {
		found.Hint = "Keel refreshes the package index first, and may then find more updates"
	}

	declared = drift.State{{Path: field, Value: u.text}}
	observed = drift.State{found}

	for _, change := range updates.Transaction {
		installed := drift.Field{Path: drift.Path{"packages", change.Name}}
		if change.From != "" {
			installed.Value = change.From
		}

		declared = append(declared, drift.Field{Path: installed.Path, Value: change.To})
		observed = append(observed, installed)
	}

	for _, name := range slices.Sorted(maps.Keys(updates.LeftOut)) {
		declared = append(declared, drift.Field{Path: drift.Path{"packages", name}, Value: drift.Skip{Reason: "left out: " + updates.LeftOut[name]}})
	}

	return declared, observed, nil
}

// ensureUpgrade installs the pending updates, unless the host has already made this upgrade.
func (j *job) ensureUpgrade(ctx context.Context) (changed bool, _ error) {
	u := j.want.upgrade

	if isDone, _, err := u.recorded(j.call.Files); isDone || err != nil {
		return false, err
	}

	if err := j.observe(ctx); err != nil {
		return false, err
	}

	before := j.found[0].All

	updates, err := j.installUpdates(ctx)
	if err != nil {
		return j.restored || !j.isAt(before), err
	}

	if err := j.call.Tree.Preserve(ctx, j.call, host.Replace, u.file()); err != nil {
		return true, err
	}

	record := upgradeRecord{Text: u.text, Time: j.now().UTC(), Excluded: u.Exclude}

	var earlier upgradeRecord
	if recordFormat().Load(j.call.Files, u.file(), &earlier) == nil {
		record.Excluded = slices.DeleteFunc(earlier.Excluded, u.includes)
	}

	if err := recordFormat().Save(ctx, j.call.Tree.Own(), u.file(), record, host.Attr{Parents: 0o755}); err != nil {
		return true, err
	}

	j.noteUpdates(updates)

	return true, j.noteRestarts(ctx, updates.Transaction)
}

func (j *job) installUpdates(ctx context.Context) (updates dpkg.Updates, _ error) {
	if err := j.repair(ctx); mustWait(err) {
		return updates, err
	} else if err != nil {
		return updates, fmt.Errorf("%s, and Keel cannot complete that: %w; repair or remove that package first", j.found[0].Interrupted, err)
	}

	if err := j.refresh(ctx); err != nil {
		return updates, err
	}

	updates, err := readerOf(j.call.Request).Pending(ctx, j.want.upgrade.Selection)
	if err != nil || updates.Transaction == nil {
		return updates, err
	}

	change := Change{Action: Upgrade, Args: updates.Args}
	for _, c := range updates.Transaction {
		change.Items = append(change.Items, Item{Name: c.Name, Version: c.To})
	}

	if j.call.Final {
		return updates, j.do(ctx, change)
	}

	return updates, j.doTransaction(ctx, change, updates.Transaction)
}

// noteUpdates tells the user which versions the host got, because the mirror may change during a rollout.
func (j *job) noteUpdates(updates dpkg.Updates) {
	var installed, leftOut []string

	for _, c := range updates.Transaction {
		installed = append(installed, c.String())
	}

	for _, name := range slices.Sorted(maps.Keys(updates.LeftOut)) {
		leftOut = append(leftOut, name+" ("+updates.LeftOut[name]+")")
	}

	if installed != nil {
		j.call.Inform("upgraded " + handler.Listed(installed))
	}

	if leftOut != nil {
		j.call.Note("left out " + strings.Join(leftOut, ", "))
	}
}

// noteRestarts tells the user what must restart before the new versions take effect.
func (j *job) noteRestarts(ctx context.Context, t host.Transaction) error {
	if _, err := j.call.Files.Lstat("/run/systemd/system"); err != nil {
		return nil // nothing runs in an image
	}

	units, err := readerOf(j.call.Request).OutdatedServices(ctx)
	if err != nil {
		j.call.Note("cannot tell which services still use old files: " + err.Error())
	}

	units = slices.DeleteFunc(units, j.isListed)
	if len(units) > 0 {
		j.call.Note("these services use old files until they restart: " + strings.Join(units, ", "))
	}

	// On Debian, a kernel creates the flag only if unattended-upgrades is installed.
	// An attempt that was killed may have installed the kernel, and then t lacks it.
	hasKernel := slices.ContainsFunc(t, func(c host.PackageChange) bool { return dpkg.IsKernel(c.Name) })

	_, err = j.call.Files.Lstat(rebootFlag)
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
	u.Exclude = handler.List(exclude)

	for _, pattern := range u.Exclude {
		if !nameForm.MatchString(strings.ReplaceAll(pattern, "*", "x")) {
			v.Fail("exclude", `%s is not the name of a package: write a name, in which "*" stands for any text`, v.Show(pattern))
		}
	}

	return u
}

var errUpgradeNeedsApt = errors.New("upgrade: only apt can install pending updates with a rollback: use the distribution's updater on this host")
