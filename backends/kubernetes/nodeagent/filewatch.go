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
	// maxRepairs is how often in a row files are restored before the agent backs off.
	maxRepairs = 5
	// repairWindow is how long files must stay intact for that count to be reset.
	repairWindow = 2 * time.Minute
	// The backoff doubles with each further repair.
	minRepairBackoff = 30 * time.Second
	maxRepairBackoff = 30 * time.Minute
)

// fileWatch finds the NodeConfigs whose files another program has changed. inotify reports
// only that something happened in a directory. Comparing file versions tells which file it
// was, and filters out the agent's own writes.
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

	edited     bool // since the last run that left the files as declared
	repairs    int
	lastRepair time.Time
	heldUntil  time.Time // no repair before then
}

// enable makes the watch call wake, on another goroutine, when changed has work to do.
func (w *fileWatch) enable(log *slog.Logger, wake func()) {
	w.log = log
	w.configs = map[string]*watchedFiles{}

	w.watch.Wake = func() {
		w.fired.Store(true)
		wake()
	}
}

// track sets the files of a NodeConfig before a run.
func (w *fileWatch) track(view *host.View, name string, e entry, now time.Time) {
	if w.configs == nil || e.config == nil {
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

// accept takes the current versions as the agent's own. It must be followed by an observation,
// which catches any edit that it has absorbed.
func (w *fileWatch) accept(view *host.View, name string) {
	if f := w.configs[name]; f != nil {
		w.arm(view, f.paths, map[string]bool{})
		f.versions = view.Versions(f.paths)
	}
}

// arm watches the nearest existing parent of each path, unless it is in done.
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

// refresh reads the versions and reports whether they have changed.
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

// backoff returns how much longer a NodeConfig must leave its files alone.
func (w *fileWatch) backoff(name string, r revision, now time.Time) time.Duration {
	if f := w.configs[name]; f != nil && f.revision == r {
		return max(f.heldUntil.Sub(now), 0)
	}
	return 0
}

// finished counts a run that has undone another program's edit.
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
