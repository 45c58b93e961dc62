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

	if r.missing != nil || missing != nil {
		r.version++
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

// Unclaimed is Snapshot.Unclaimed for the host as it is now.
func (r *Registry) Unclaimed(files []string) (free []string, unknown error) {
	return r.Snapshot().Unclaimed(files)
}

// Unclaimed returns those of the files that no NodeConfig claims. It also returns an error if the answer is uncertain,
// because some NodeConfigs or claims are unknown. The caller must then remove none of the files.
func (s *Snapshot) Unclaimed(files []string) (free []string, unknown error) {
	x := s.index()

	for _, file := range files {
		if !x.isClaimed(file) {
			free = append(free, file)
		}
	}

	for _, archives := range x.archives {
		free = x.paths.withoutListed(free, archives)
	}

	if slices.ContainsFunc(free, x.paths.isSymlink) {
		used := s.used()
		free = slices.DeleteFunc(free, func(file string) bool { return used[x.paths.path(file)] })
	}

	return free, s.uncertainty()
}

// uncertainty returns why a file may belong to a NodeConfig although the Snapshot has no claim on it, or nil.
func (s *Snapshot) uncertainty() error {
	if s.Missing != nil {
		return fmt.Errorf("some NodeConfigs of this host are unknown, so a file may belong to one of them: %w", s.Missing)
	}

	if _, err := accounts.Home(s.registry.view, ""); err != nil {
		return fmt.Errorf("home directories are unknown, so a file may belong to a user's NodeConfig: %w", err)
	}

	if partial := slices.Sorted(maps.Keys(s.index().partial)); len(partial) > 0 {
		config := s.claimants[partial[0]]

		return fmt.Errorf(
			"the resources of NodeConfig %s are unknown, so a file may belong to it: correct that NodeConfig first",
			cmp.Or(config.Name, config.Source))
	}

	return nil
}

// isSymlink reports whether a file is a symlink. It also returns true if the file cannot be examined.
func (r resolver) isSymlink(file string) bool {
	info, err := r.view.Lstat(file)
	return err != nil || info.Mode().Type() == fs.ModeSymlink
}

// used returns the set of symlinks that lie on the way to any file that a NodeConfig manages.
func (s *Snapshot) used() map[resource]bool {
	x := s.index()

	used := map[resource]bool{}
	for _, config := range s.claimants {
		for _, claim := range config.Claims {
			if claim.IsFile() {
				for _, link := range x.paths.view.Symlinks(x.paths.location(claim)) {
					used[x.paths.path(link)] = true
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
func (r resolver) sameFile(file, spelled string) bool {
	other, otherErr := r.view.Lstat(path.Dir(file) + spelled)
	if host.IsMissing(otherErr) {
		return false
	}

	this, thisErr := r.view.Lstat(file)
	return otherErr != nil || thisErr != nil || this.Inode() == other.Inode()
}
