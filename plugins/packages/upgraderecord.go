package packages

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/plugins/packages/dpkg"
)

const (
	// upgradesDir has an upgradeRecord for each upgrade that the host has made.
	upgradesDir = "/var/lib/keel/packages/upgrades"
	// triesDir has one for the latest try of each scope, which stays after a failure, a rollback or an undo. Its Missed
	// has all security updates that the try has seen, because any of them may be missing by now.
	triesDir = "/var/lib/keel/packages/tries"
)

// An upgradeRecord says that the host has made an upgrade. An undo or a rollback deletes the record.
type upgradeRecord struct {
	Text string    `json:"text"`
	Time time.Time `json:"time"`
	// Excluded lists the patterns that every run with this text has excluded. Those packages are still owed to a resource
	// that has the same text, and does not exclude them.
	Excluded []string `json:"excluded,omitempty"`
	// NewSeries lists the patterns that any run with this text has allowed to change their series. A resource with a
	// further pattern has more to install.
	NewSeries []string `json:"newSeries,omitempty"`

	// Installed describes each change, as in "nginx 1.4 -> 1.5".
	Installed []string `json:"installed,omitempty"`
	// LeftOut and Missed are those of dpkg.Updates.
	LeftOut map[string]string `json:"leftOut,omitempty"`
	Missed  []missedUpdate    `json:"missed,omitempty"`
	// Unreachable names a repository whose index could not be refreshed.
	Unreachable string `json:"unreachable,omitempty"`
}

// A missedUpdate is a security update that an upgrade could not install.
type missedUpdate struct {
	Name string `json:"name"`
	From string `json:"from"`
	To   string `json:"to"`
}

func (u *upgrade) exclusions() []string { return slices.Concat(u.Exclude, u.ExcludeVersions) }

func (u *upgrade) includes(pattern string) bool { return !slices.Contains(u.exclusions(), pattern) }

// scope returns the start of the names of the records. It keeps a resource for security updates, for example, apart from
// one for all updates that happens to have the same text.
func (u *upgrade) scope() string {
	return digest(fmt.Sprint(u.Security, slices.Sorted(slices.Values(u.Names))))
}

func (u *upgrade) file() string { return path.Join(upgradesDir, u.scope()+"-"+digest(u.text)+".json") }

func digest(text string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(text))) }

// loadUpgrades returns the records in a directory whose scope starts with a prefix, by their scope, oldest first.
func loadUpgrades(files *host.View, dir, prefix string) (map[string][]upgradeRecord, error) {
	names, err := files.List(dir)
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	records := map[string][]upgradeRecord{}

	for _, name := range names {
		if !strings.HasPrefix(name, prefix) || path.Ext(name) != ".json" {
			continue
		}

		var r upgradeRecord
		if err := recordFormat().Load(files, path.Join(dir, name), &r); statefile.IsCorrupt(err) {
			return nil, fmt.Errorf("%w: remove that file, which lets its upgrade run again", err)
		} else if err != nil {
			return nil, err
		}

		scope, _, _ := strings.Cut(name, "-")
		records[scope] = append(records[scope], r)
	}

	for _, list := range records {
		slices.SortFunc(list, byTime)
	}

	return records, nil
}

func byTime(a, b upgradeRecord) int { return a.Time.Compare(b.Time) }

// recorded reports whether the host has made this upgrade, and returns the text of its latest upgrade with the same
// scope, or "".
func (u *upgrade) recorded(files *host.View) (isDone bool, latestText string, _ error) {
	records, err := loadUpgrades(files, upgradesDir, u.scope())

	for _, r := range records[u.scope()] {
		isFurther := func(pattern string) bool { return !slices.Contains(r.NewSeries, pattern) }
		isOwed := slices.ContainsFunc(r.Excluded, u.includes) || slices.ContainsFunc(u.NewSeries, isFurther)

		isDone = isDone || (r.Text == u.text && !isOwed)
		latestText = r.Text
	}

	return isDone, latestText, err
}

// newRecord returns the record of an upgrade that has made a transaction, and has left the given updates.
func (j *job) newRecord(installed host.Transaction, left dpkg.Updates) upgradeRecord {
	u := j.want.upgrade
	r := upgradeRecord{Text: u.text, Time: j.now().UTC(), Excluded: u.exclusions(), NewSeries: u.NewSeries}
	r.LeftOut = left.LeftOut
	r.Unreachable = j.unreachable

	for _, c := range installed {
		r.Installed = append(r.Installed, c.String())
	}

	for _, c := range left.Missed {
		r.Missed = append(r.Missed, missedUpdate{Name: c.Name, From: c.From, To: c.To})
	}

	return r
}

// saveRecord stores a record, merged with that of an earlier run with the same text.
func (j *job) saveRecord(ctx context.Context, r upgradeRecord) error {
	u := j.want.upgrade

	if err := j.call.Tree.Preserve(ctx, j.call, host.Replace, u.file()); err != nil {
		return err
	}

	var earlier upgradeRecord
	if recordFormat().Load(j.call.Files, u.file(), &earlier) == nil {
		r.Excluded = slices.DeleteFunc(earlier.Excluded, u.includes)
		r.NewSeries = unique(earlier.NewSeries, r.NewSeries...)
		r.Installed = append(earlier.Installed, r.Installed...)
	}

	return recordFormat().Save(ctx, j.call.Tree.Own(), u.file(), r, host.Attr{Parents: 0o755})
}

// saveTry lets keel status know what a try has seen, whatever becomes of it.
func (j *job) saveTry(ctx context.Context, left dpkg.Updates) error {
	left.Missed = slices.Concat(left.Missed, j.fixes)
	file := path.Join(triesDir, j.want.upgrade.scope()+"-latest.json")

	return recordFormat().Save(ctx, j.call.Tree.Own(), file, j.newRecord(nil, left), host.Attr{Parents: 0o755})
}

// describeLeftOut returns a sentence about the updates that were left out, or "".
func (r upgradeRecord) describeLeftOut() string {
	var items []string
	for _, name := range slices.Sorted(maps.Keys(r.LeftOut)) {
		items = append(items, name+" ("+r.LeftOut[name]+")")
	}

	if items == nil {
		return ""
	}

	return "left out " + strings.Join(items, ", ")
}
