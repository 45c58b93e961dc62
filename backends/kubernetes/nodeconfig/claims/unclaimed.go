package claims

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// quietPeriod is how long no NodeConfig may have changed before an unclaimed file is
// removed. Those of one kubectl apply come one after another, and so do those that an
// agent finds when it starts.
const quietPeriod = 30 * time.Second

// Complete records why NodeConfigs of this machine may be unknown, or nil. Call it after
// changes. A command has all its documents at once; it passes no time.
func (c *Registry) Complete(missing error, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.missing != nil && missing == nil {
		c.dropRestored()
		c.edited = true // a source that is back may be behind
	}
	if c.missing = missing; c.edited {
		c.edited, c.edit = false, now
	}
}

// Settled returns a *drift.Wait if NodeConfigs changed a moment ago. Another one that
// claims an unclaimed file may follow.
func (c *Registry) Settled(now time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if until := c.edit.Add(quietPeriod); now.Before(until) {
		return &drift.Wait{Until: until, Reason: "NodeConfigs changed a moment ago, and one that claims a file to remove may follow"}
	}
	return nil
}

// Unclaimed returns those files that no other NodeConfig is known to claim. The error
// says why one may claim them all the same: not all NodeConfigs are known, or one is
// vague.
func (c *Registry) Unclaimed(id string, files []string) (free []string, unknown error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.missing != nil {
		unknown = fmt.Errorf("not all NodeConfigs of this machine are known, so a file may belong to one of them: %w", c.missing)
	} else if _, err := accounts.Home(c.view, ""); err != nil {
		unknown = fmt.Errorf("the homes of users are not known, so a file may belong to a user's NodeConfig: %w", err)
	}
	t := resolver{view: c.view, directories: map[string]resource{}} // symlinks may have changed since Set
	taken, spelled := map[resource]bool{}, map[resource]string{}
	for _, other := range slices.Sorted(maps.Keys(c.members)) {
		if other == id {
			continue
		}
		config := c.members[other].config
		if config.Partial && unknown == nil {
			unknown = fmt.Errorf("what NodeConfig %s manages is not known, so a file may belong to it: correct it first", cmp.Or(config.Name, config.Source))
		}
		for _, on := range t.of(config.Claims) {
			taken[on.resource] = true
			spelled[on.lower()] = on.rest
		}
	}
	for _, file := range files {
		at := t.path(file)
		if !taken[at] && !c.sameFile(file, spelled[at.lower()]) {
			free = append(free, file)
		}
	}
	if slices.ContainsFunc(free, c.isSymlink) {
		used := c.used(id, t)
		free = slices.DeleteFunc(free, func(file string) bool { return used[t.path(file)] })
	}
	return free, unknown
}

// isSymlink reports whether a file is a symlink, or may be one.
func (c *Registry) isSymlink(file string) bool {
	info, err := c.view.Lstat(file)
	return err != nil || info.Mode().Type() == fs.ModeSymlink
}

// used returns the symlinks that lead to what other NodeConfigs claim.
func (c *Registry) used(id string, t resolver) map[resource]bool {
	used := map[resource]bool{}
	for other, m := range c.members {
		for _, claim := range m.config.Claims {
			if file, ok := t.cut(claim); ok && other != id {
				for _, link := range c.view.Symlinks(file) {
					used[t.path(link)] = true
				}
			}
		}
	}
	return used
}

// lower returns the thing that two names share if their directory ignores case.
func (t resource) lower() resource { return resource{t.directory, strings.ToLower(t.rest)} }

// sameFile reports whether another spelling of a file's name leads to the same file, or
// may do so.
func (c *Registry) sameFile(file, spelled string) bool {
	if spelled == "" {
		return false
	}
	other, err := c.view.Lstat(path.Dir(file) + spelled)
	if host.IsMissing(err) {
		return false
	}
	this, unknown := c.view.Lstat(file)
	return err != nil || unknown != nil || this.Inode() == other.Inode()
}
