package nodeagent

import (
	"context"
	"io/fs"
	"log/slog"
	"path"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/status"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// unreportedDir holds one changeMark per NodeConfig, relative to the host root.
const unreportedDir = "/var/lib/keel/unreported"

// changeLog makes sure that a change is reported even if the agent is killed right after making it. Without the log,
// the next agent would find nothing to do, and would report no change.
//
// The agent writes a mark to the host before the change, and removes the mark once the status is stored. A failure to
// write a mark never blocks a change.
type changeLog struct {
	tree  *host.Tree
	store status.Store
	log   *slog.Logger
	marks map[string]*changeMark // by NodeConfig name
}

// A changeMark is a small file that the agent writes before a NodeConfig changes the host, and
// removes once a status has reported the change. If the agent is killed in between, the next agent
// finds the file and reports the change.
type changeMark struct {
	Name   string      `json:"name"`
	UID    types.UID   `json:"uid"`
	Digest string      `json:"digest"`
	Time   metav1.Time `json:"time"`

	state markState
}

type markState int

const (
	markInherited markState = iota // left by an earlier agent
	markRunning                    // the change is in progress
	markDeferred                   // an earlier run changed the host and produced no status
	markQueued                     // the status was passed to the store, which may not have written it yet
)

func markFormat() statefile.Format {
	return statefile.Format{Version: 1}
}

func markPath(name string) string {
	return path.Join(unreportedDir, nodeconfig.FileName(name))
}

// open loads the changeMarks that are stored on a host.
func (l *changeLog) open(tree *host.Tree) {
	l.tree = tree.Own()
	clear(l.marks)

	files, err := tree.List(unreportedDir)
	l.warn(err)

	for _, file := range files {
		m := new(changeMark)

		err := markFormat().Load(tree, path.Join(unreportedDir, file), m)
		switch {
		case statefile.IsCorrupt(err): // the next mark replaces it
		case err != nil:
			l.warn(err)
		case nodeconfig.FileName(m.Name) == file:
			l.marks[m.Name] = m
		}
	}
}

// mark writes a note (a changeMark) to the host that a NodeConfig is about to change something. If the agent is killed,
// the next agent finds the note and reports the change.
func (l *changeLog) mark(ctx context.Context, name string, r revision, now time.Time) {
	earlier := l.marks[name]
	if earlier != nil && (earlier.state == markRunning || earlier.state == markDeferred) {
		return
	}

	m := &changeMark{
		Name:   name,
		UID:    r.uid,
		Digest: r.digest,
		Time:   metav1.Time{Time: now},
		state:  markRunning,
	}

	inherited := earlier != nil && earlier.state == markInherited && earlier.UID == r.uid
	if inherited && !l.reported(earlier) {
		m.state = markDeferred
	}

	l.marks[name] = m

	attr := host.Attr{Mode: new(fs.FileMode(0o600)), Parents: 0o755}
	l.warn(markFormat().Save(ctx, l.tree, markPath(name), m, attr))
}

// finish is called after a NodeConfig's run. It reports whether an earlier, interrupted run changed
// the host without reporting it, so that the new status must include that change. If there is no
// change to report, it deletes the NodeConfig's marker file (see changeMark).
func (l *changeLog) finish(o outcome) (resumed bool) {
	m := l.marks[o.Target]
	if m == nil || m.state == markQueued {
		return false
	}

	unchanged := m.state == markRunning && !o.Changed
	obsolete := m.state == markInherited && (m.UID != o.document.UID || l.reported(m))

	switch {
	case unchanged, obsolete:
		l.remove(o.Target)
	case o.deferred():
		m.state = markDeferred
	default:
		resumed = m.state != markRunning
		m.state = markQueued
	}

	return resumed
}

// reported reports whether a NodeConfig's stored status already includes the host change that the
// marker file m stands for. That happens if an earlier agent stored the status, but stopped before
// it deleted the file.
func (l *changeLog) reported(m *changeMark) bool {
	s, ok := l.store.Current(m.Name)
	return ok && s.Changed && s.TriggerDigest == m.Digest && !s.LastRunTime.Before(&m.Time)
}

// release deletes the marker files that stand for unreported changes to the host (see changeMark),
// for each NodeConfig whose status has now been stored.
func (l *changeLog) release() {
	for name, m := range l.marks {
		if m.state == markQueued && l.store.Stored(name) {
			l.remove(name)
		}
	}
}

func (l *changeLog) remove(name string) {
	if l.marks[name] != nil {
		delete(l.marks, name)
		l.warn(markFormat().Remove(l.tree, markPath(name)))
	}
}

func (l *changeLog) warn(err error) {
	if err != nil && !host.IsMissing(err) {
		l.log.Warn("failed to track unreported changes", "err", err)
	}
}
