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

// Complete tells the registry whether it now has all NodeConfigs of the host, which it needs before
// unmanaged files may be purged. missing is nil if so, and otherwise says why not. Call Complete
// after each group of changes.
//
// If a NodeConfig has changed, purges are delayed for quietPeriod from now; see Settled. Pass the
// zero time for no delay.
func (r *Registry) Complete(missing error, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.missing != nil && missing == nil {
		r.dropRestored()
		r.edited = true // a source that has just recovered may still lag
	}

	r.missing = missing

	if r.edited {
		r.edited = false
		r.edit = now
	}
}

// Settled returns a *drift.Wait if a NodeConfig has changed within the last quietPeriod. Unmanaged
// files must not be purged yet, because a NodeConfig that manages them may be about to arrive.
func (r *Registry) Settled(now time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if until := r.edit.Add(quietPeriod); now.Before(until) {
		return &drift.Wait{
			Until:  until,
			Reason: "NodeConfigs changed recently; delaying the purge in case another one claims a file",
		}
	}

	return nil
}

// Unclaimed returns those of the files that no NodeConfig claims. It also returns an error if the answer is uncertain,
// because some NodeConfigs or claims are unknown. The caller must then remove none of the files.
func (r *Registry) Unclaimed(files []string) (free []string, unknown error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.missing != nil {
		unknown = fmt.Errorf("some NodeConfigs of this host are unknown, so a file may belong to one of them: %w",
			r.missing)
	} else if _, err := accounts.Home(r.view, ""); err != nil {
		unknown = fmt.Errorf("home directories are unknown, so a file may belong to a user's NodeConfig: %w", err)
	}

	paths := r.freshResolver() // symlinks may have changed since Set
	taken := map[resource]bool{}
	spelled := map[resource]string{}

	for _, other := range slices.Sorted(maps.Keys(r.members)) {
		config := r.members[other].config
		if config.Partial && unknown == nil {
			unknown = fmt.Errorf(
				"the resources of NodeConfig %s are unknown, so a file may belong to it: correct that NodeConfig first",
				cmp.Or(config.Name, config.Source))
		}

		for _, on := range paths.of(config.Claims) {
			taken[on.resource] = true
			spelled[on.lower()] = on.rest
		}
	}

	for _, file := range files {
		at := paths.path(file)
		if !taken[at] && !r.sameFile(file, spelled[at.lower()]) {
			free = append(free, file)
		}
	}

	for _, m := range r.members {
		free = paths.withoutListed(free, m.config.Claims)
	}

	if slices.ContainsFunc(free, r.isSymlink) {
		used := r.used(paths)
		free = slices.DeleteFunc(free, func(file string) bool { return used[paths.path(file)] })
	}

	return free, unknown
}

// isSymlink reports whether a file is a symlink. It also returns true if the file cannot be examined.
func (r *Registry) isSymlink(file string) bool {
	info, err := r.view.Lstat(file)
	return err != nil || info.Mode().Type() == fs.ModeSymlink
}

// used returns the set of symlinks that lie on the way to any file that a NodeConfig manages.
func (r *Registry) used(paths resolver) map[resource]bool {
	used := map[resource]bool{}
	for _, m := range r.members {
		for _, claim := range m.config.Claims {
			if claim.IsFile() {
				for _, link := range r.view.Symlinks(paths.location(claim)) {
					used[paths.path(link)] = true
				}
			}
		}
	}

	return used
}

// lower returns the resource with its path in lower case, for comparing names in case-insensitive directories.
func (r resource) lower() resource {
	return resource{r.directory, strings.ToLower(r.rest)}
}

// sameFile reports whether two paths that differ only in case lead to the same file. The second path is the spelling in
// a claim. It also returns true if the answer cannot be determined.
func (r *Registry) sameFile(file, spelled string) bool {
	if spelled == "" {
		return false
	}

	other, otherErr := r.view.Lstat(path.Dir(file) + spelled)
	if host.IsMissing(otherErr) {
		return false
	}

	this, thisErr := r.view.Lstat(file)
	return otherErr != nil || thisErr != nil || this.Inode() == other.Inode()
}
