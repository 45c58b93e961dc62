package image

import (
	"maps"
	"slices"
	"time"
)

const (
	// keptReleases is how many images are kept for each workload: the current image, and two earlier ones for
	// rollbacks.
	keptReleases = 3

	// maxIdle is how long an image is kept while no workload uses it, for example after a pull or keel compose down.
	maxIdle = 30 * 24 * time.Hour

	// usedInterval is how often imageHistory.Used is refreshed for an image in use. It is long, so that an idle host
	// rarely writes the index.
	usedInterval = 24 * time.Hour
)

// A history records what the images of a host were used for, and decides which of them are no longer needed.
type history struct {
	Images map[string]imageHistory `json:"images,omitempty"` // by ID

	// Releases holds the IDs of the images that each workload has run, with the most recent last.
	Releases map[string][]string `json:"releases,omitempty"`

	unsaved bool
}

type imageHistory struct {
	// Used is when the image was last pulled, imported or needed.
	Used time.Time `json:"used"`
	// Fresh is true if the image has been pulled or imported, and has not been run since.
	Fresh bool `json:"fresh,omitempty"`
	// Index is the digest of the multi-platform index through which the image was pulled, if any. The registry reports
	// that digest for the tag, instead of the image's own.
	Index string `json:"index,omitempty"`
}

// Needs tells [Store.Collect] which images must be kept.
type Needs struct {
	// Digests lists the images that jails use, or that a control plane may assign to this host.
	Digests []string
	// Workloads lists the workloads that exist, under the names that were passed to [Store.MarkRun].
	Workloads []string
}

func (h *history) update(id string, change func(*imageHistory)) {
	entry := h.Images[id]
	change(&entry)

	h.Images[id] = entry
	h.unsaved = true
}

func (h *history) touch(id string, now time.Time, fresh bool) {
	h.update(id, func(entry *imageHistory) {
		entry.Used = now
		entry.Fresh = fresh
	})
}

func (h *history) run(workload, id string, afterFailure bool, now time.Time) {
	releases := h.Releases[workload]

	if at := slices.Index(releases, id); at >= 0 && afterFailure {
		// Move the failed releases to the front, so that they are dropped first. This is not done after a manual undo,
		// because the operator may want the undone release again.
		releases = slices.Concat(releases[at+1:], releases[:at+1])
	} else {
		releases = append(slices.DeleteFunc(releases, func(other string) bool { return other == id }), id)
	}

	h.Releases[workload] = releases[max(0, len(releases)-keptReleases):]
	h.touch(id, now, false)
}

// observe brings the history up to date with the images that are on the host.
func (h *history) observe(present []Entry, needs Needs, now time.Time) {
	exists := map[string]bool{}

	for _, e := range present {
		exists[e.ID] = true

		entry, isKnown := h.Images[e.ID]
		isFresh := !isKnown || (entry.Fresh && !h.isRelease(e.ID))
		isOutdated := entry.Fresh != isFresh || now.Sub(entry.Used).Abs() > usedInterval

		switch {
		case e.Digest == "":
		case isOutdated && slices.Contains(needs.Digests, e.Digest):
			h.touch(e.ID, now, isFresh)
		case !isKnown:
			h.touch(e.ID, now, true)
		}
	}

	// An entry is created before the image is pulled, so keep a recent fresh entry even if its image is not here yet.
	maps.DeleteFunc(h.Images, func(id string, entry imageHistory) bool {
		return !exists[id] && (!entry.Fresh || now.Sub(entry.Used) > usedInterval)
	})

	maps.DeleteFunc(h.Releases, func(_ string, ids []string) bool {
		return !slices.ContainsFunc(ids, func(id string) bool { return exists[id] })
	})
}

func (h *history) isRelease(id string) bool {
	for _, ids := range h.Releases {
		if slices.Contains(ids, id) {
			return true
		}
	}

	return false
}

// isGarbage reports whether the image e can be deleted: no jail needs it now, and none is likely to
// start on it or roll back to it. An imported image that a workload could roll back to is kept
// without a time limit, because it cannot be pulled again.
func (h *history) isGarbage(e Entry, needs Needs, now time.Time) bool {
	entry := h.Images[e.ID]
	isRecent := now.Sub(entry.Used) < maxIdle

	for workload, ids := range h.Releases {
		mayReturn := isRecent || e.Imported || slices.Contains(needs.Workloads, workload)
		if mayReturn && slices.Contains(ids, e.ID) {
			return false
		}
	}

	isAwaited := entry.Fresh && isRecent

	return !isAwaited && !slices.Contains(needs.Digests, e.Digest)
}
