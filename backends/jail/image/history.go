package image

import (
	"maps"
	"slices"
	"time"
)

const (
	// keptReleases is how many images of a workload stay: the one that it runs, and two to go back to.
	keptReleases = 3

	// maxIdle is how long an image stays without a workload, as after a pull or keel compose down.
	maxIdle = 30 * 24 * time.Hour

	// usedInterval is the precision of imageHistory.Used. It spares an idle host the writes.
	usedInterval = 24 * time.Hour
)

// A history records what the images of a host were used for, and decides which of them are no longer needed.
type history struct {
	Images map[string]imageHistory `json:"images,omitempty"` // by ID

	// Releases has the IDs of the images that each workload has run, the latest last.
	Releases map[string][]string `json:"releases,omitempty"`

	unsaved bool
}

type imageHistory struct {
	// Used is when the image was last pulled, imported or needed.
	Used time.Time `json:"used"`
	// Fresh is set from a pull or an import until the image is run.
	Fresh bool `json:"fresh,omitempty"`
	// Index is the digest that its registry reports for it. That differs from its own if it has several platforms.
	Index string `json:"index,omitempty"`
}

// Needs names what must survive a collection.
type Needs struct {
	// Digests has the images that jails use, or that a control plane may assign.
	Digests []string
	// Workloads has the names, as for [Store.MarkRun], of the workloads that exist.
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
		// A release that has failed is the first to go. One that an operator has undone may be wanted again.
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

	// An image has its entry from before its pull.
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

// isGarbage reports whether an OCI image can go. An imported one could not be pulled again, so it stays for a
// workload that is down, however long.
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
