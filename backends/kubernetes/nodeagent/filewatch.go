package nodeagent

import (
	"log/slog"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/core/host"
)

const (
	// maxRepairs is how many times in a row the agent restores the files of a NodeConfig before it backs off.
	maxRepairs = 5
	// repairWindow is how long the files must stay unchanged for the count of repairs to be reset.
	repairWindow = 2 * time.Minute
	// The backoff starts at minRepairBackoff, and doubles with each further repair up to maxRepairBackoff.
	minRepairBackoff = 30 * time.Second
	maxRepairBackoff = 30 * time.Minute
)

// fileWatch finds the NodeConfigs whose files another program has changed. The inotify watch reports only that
// something happened in a directory. fileWatch then compares the versions of the files, to find out which file changed
// and to ignore the agent's own writes.
type fileWatch struct {
	watch   host.Watch
	fired   atomic.Bool
	log     *slog.Logger
	warned  bool
	configs map[string]*watchedFiles // by NodeConfig name; nil if disabled
}

type watchedFiles struct {
	paths    []string
	versions []host.Version
	revision revision

	edited     bool // another program has changed a file, and no run has restored it yet
	repairs    int
	lastRepair time.Time
	heldUntil  time.Time // no repair before then
}

// enable turns the watch on. After an event in a watched directory, the watch calls the given function on another
// goroutine. The caller should then call fileWatch.changed.
func (w *fileWatch) enable(log *slog.Logger, wake func()) {
	w.log = log
	w.configs = map[string]*watchedFiles{}

	w.watch.Wake = func() {
		w.fired.Store(true)
		wake()
	}
}

// track starts or continues to watch the files that a NodeConfig manages. Call it before each run.
func (w *fileWatch) track(view *host.View, name string, e entry, now time.Time) {
	if w.configs == nil || e.document == nil {
		return
	}

	f := w.configs[name]
	if f == nil || f.revision != e.revision() {
		f = &watchedFiles{revision: e.revision()}
		w.configs[name] = f
	} else {
		f.refresh(view, now)
	}

	f.paths = e.claimant().Paths(view)
	w.accept(view, name)
}

// accept makes the watch ignore all changes so far to the files of the named NodeConfig, such as
// the agent's own writes. That may also hide another program's edit, so the caller must check the
// files for drift afterwards.
func (w *fileWatch) accept(view *host.View, name string) {
	if f := w.configs[name]; f != nil {
		w.arm(view, f.paths, map[string]bool{})
		f.versions = view.Versions(f.paths)
	}
}

// arm watches the nearest existing parent directory of each path. It skips the directories in the done set, and adds
// those that it visits.
func (w *fileWatch) arm(view *host.View, paths []string, done map[string]bool) {
	for _, file := range paths {
		for dir := path.Dir(file); !done[dir]; dir = path.Dir(dir) {
			done[dir] = true

			err := w.watch.Next(view, dir)
			if host.IsMissing(err) {
				continue
			}

			if err != nil && !w.warned {
				w.warned = true
				w.log.Warn("failed to watch a directory; drift there is corrected at the interval", "err", err)
			}

			break
		}
	}
}

// changed returns the NodeConfigs whose files were edited since the last call.
func (w *fileWatch) changed(view *host.View, now time.Time) (names []string) {
	if !w.fired.Swap(false) {
		return nil
	}

	armed := map[string]bool{}
	for name, f := range w.configs {
		w.arm(view, f.paths, armed)

		reported := f.edited && now.Before(f.heldUntil)
		edited := f.refresh(view, now)
		if edited && !reported {
			names = append(names, name)
		}
	}

	return names
}

// refresh reads the versions of the files, and reports whether they have changed.
func (f *watchedFiles) refresh(view *host.View, now time.Time) bool {
	versions := view.Versions(f.paths)
	if slices.Equal(versions, f.versions) {
		return false
	}

	if !f.edited && now.Sub(f.lastRepair) > repairWindow {
		f.repairs = 0
		f.heldUntil = time.Time{}
	}

	f.versions = versions
	f.edited = true
	return true
}

// backoff returns how long the named NodeConfig must wait before it may again restore files that
// another program keeps overwriting. It returns 0 if there is no delay, or if the delay was for a
// revision other than r.
func (w *fileWatch) backoff(name string, r revision, now time.Time) time.Duration {
	if f := w.configs[name]; f != nil && f.revision == r {
		return max(f.heldUntil.Sub(now), 0)
	}
	return 0
}

// finished keeps the agent from fighting with another program over a file. It counts the runs that
// undo such a program's edits, and after maxRepairs in a row, it delays the next ones
// exponentially.
func (w *fileWatch) finished(o outcome) {
	f := w.configs[o.Target]
	waitsWithoutChange := o.waiting() && !o.performed("")
	if f == nil || !f.edited || o.uncorrected() || waitsWithoutChange {
		return
	}

	f.edited = false

	if !o.performed("") {
		return
	}

	f.repairs++
	f.lastRepair = o.finished

	if f.repairs >= maxRepairs {
		doublings := min(f.repairs-maxRepairs, 10)
		f.heldUntil = o.finished.Add(min(minRepairBackoff<<doublings, maxRepairBackoff))
	}
}
