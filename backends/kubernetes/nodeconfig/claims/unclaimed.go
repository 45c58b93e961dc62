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

// quietPeriod is how long all NodeConfigs must be unchanged before a purge. The objects
// of one kubectl apply arrive one at a time.
const quietPeriod = 30 * time.Second

// Complete records whether all NodeConfigs are known; missing is nil if so. Call it after
// each batch of changes. A zero time skips the quiet period.
func (c *Registry) Complete(missing error, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.missing != nil && missing == nil {
		c.dropRestored()
		c.edited = true // a source that has just recovered may still lag
	}

	c.missing = missing

	if c.edited {
		c.edited = false
		c.edit = now
	}
}

// Settled returns a *drift.Wait during the quiet period.
func (c *Registry) Settled(now time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if until := c.edit.Add(quietPeriod); now.Before(until) {
		return &drift.Wait{
			Until:  until,
			Reason: "NodeConfigs changed recently; delaying the purge in case another one claims a file",
		}
	}

	return nil
}

// Unclaimed returns the files that no NodeConfig claims. It also returns an error
// if that is uncertain, because NodeConfigs or claims are missing.
func (c *Registry) Unclaimed(files []string) (free []string, unknown error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.missing != nil {
		unknown = fmt.Errorf("some NodeConfigs of this host are unknown, so a file may belong to one of them: %w",
			c.missing)
	} else if _, err := accounts.Home(c.view, ""); err != nil {
		unknown = fmt.Errorf("home directories are unknown, so a file may belong to a user's NodeConfig: %w", err)
	}

	t := resolver{view: c.view, directories: map[string]resource{}} // symlinks may have changed since Set
	taken := map[resource]bool{}
	spelled := map[resource]string{}

	for _, other := range slices.Sorted(maps.Keys(c.members)) {
		config := c.members[other].config
		if config.Partial && unknown == nil {
			unknown = fmt.Errorf(
				"the resources of NodeConfig %s are unknown, so a file may belong to it: correct it first",
				cmp.Or(config.Name, config.Source))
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

	for _, m := range c.members {
		free = t.withoutListed(free, m.config.Claims)
	}

	if slices.ContainsFunc(free, c.isSymlink) {
		used := c.used(t)
		free = slices.DeleteFunc(free, func(file string) bool { return used[t.path(file)] })
	}

	return free, unknown
}

// isSymlink reports whether a file is a symlink, or may be one.
func (c *Registry) isSymlink(file string) bool {
	info, err := c.view.Lstat(file)
	return err != nil || info.Mode().Type() == fs.ModeSymlink
}

// used returns the symlinks on the paths that NodeConfigs claim.
func (c *Registry) used(t resolver) map[resource]bool {
	used := map[resource]bool{}
	for _, m := range c.members {
		for _, claim := range m.config.Claims {
			if file, ok := t.cut(claim); ok {
				for _, link := range c.view.Symlinks(file) {
					used[t.path(link)] = true
				}
			}
		}
	}

	return used
}

// lower folds case, for case-insensitive directories.
func (t resource) lower() resource {
	return resource{t.directory, strings.ToLower(t.rest)}
}

// sameFile reports whether another spelling of a file's name leads to the same file, or
// may do so.
func (c *Registry) sameFile(file, spelled string) bool {
	if spelled == "" {
		return false
	}

	other, otherErr := c.view.Lstat(path.Dir(file) + spelled)
	if host.IsMissing(otherErr) {
		return false
	}

	this, thisErr := c.view.Lstat(file)
	return otherErr != nil || thisErr != nil || this.Inode() == other.Inode()
}
