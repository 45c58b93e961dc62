// Package arrivals remembers when the current revision of each NodeConfig first reached a host. That tells which
// revisions came with or after the deletion of a NodeConfig, and so may be meant to replace it.
package arrivals

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// Dir holds one file for each source of NodeConfigs, below the host's root. Only root can read it.
const Dir = "/var/lib/keel/arrivals"

func format() statefile.Format { return statefile.Format{Version: 1, MaxSize: 64 << 20} }

// A Revision describes the current state of a NodeConfig on the host.
type Revision struct {
	// Digest changes with every edit.
	Digest string `json:"digest"`
	// Applies is set if the host has to put the NodeConfig's resources in place.
	Applies bool `json:"applies,omitempty"`
	// Prunes is set if the NodeConfig asks for pruning.
	Prunes bool `json:"prunes,omitempty"`
}

type arrival struct {
	Revision
	Time time.Time `json:"time"`
	// Provisional is set if the source was incomplete at that time.
	Provisional bool `json:"provisional,omitempty"`
}

type record struct {
	Arrivals map[string]arrival `json:"arrivals"` // by the name of the NodeConfig
}

// A Log holds the arrivals from one source. It is not safe for concurrent use.
type Log struct {
	// Slack is how long before a deletion a revision may arrive, and still count as arriving with it. It is 0 if the
	// source delivers all changes of a commit at once.
	Slack time.Duration

	record

	tree           *host.Tree
	file           string
	latest         time.Time
	unsaved        bool
	hasProvisional bool
}

// Open returns the Log of a source, such as a folder. If the stored Log is unreadable, the result is empty. All
// revisions then arrive anew, which can only delay a pruning.
func Open(tree *host.Tree, source string) *Log {
	l := &Log{tree: tree, file: fmt.Sprintf("%s/%x.json", Dir, sha256.Sum256([]byte(source)))}

	if err := format().Load(&tree.View, l.file, &l.record); err != nil || l.Arrivals == nil {
		l.Arrivals = map[string]arrival{}
	}

	for _, a := range l.Arrivals {
		if a.Time.After(l.latest) {
			l.latest = a.Time
		}

		l.hasProvisional = l.hasProvisional || a.Provisional
	}

	return l
}

// Note records that the given revisions, which are keyed by name, are current. Those that are new arrive together, and
// after all earlier ones even if the clock was set back.
//
// While a source is incomplete, for example because a file is unreadable, its deletions are unknown. The revisions of
// that time therefore arrive once more when it is complete, together with those deletions.
func (l *Log) Note(now time.Time, revisions map[string]Revision, isComplete bool) {
	now = now.Round(0) // without the monotonic reading, which a stored time lacks
	if !now.After(l.latest) {
		now = l.latest.Add(time.Nanosecond)
	}

	arrive := func(name string, r Revision) {
		l.Arrivals[name] = arrival{Revision: r, Time: now, Provisional: !isComplete}
		l.hasProvisional = !isComplete
		l.latest = now
		l.unsaved = true
	}

	if isComplete && l.hasProvisional {
		for name, a := range l.Arrivals {
			if a.Provisional {
				arrive(name, a.Revision)
			}
		}
	}

	for name, r := range revisions {
		if known, ok := l.Arrivals[name]; !ok || known.Revision != r {
			arrive(name, r)
		}
	}
}

// Forget drops a NodeConfig that is gone, so that it arrives anew if it returns.
func (l *Log) Forget(name string) {
	if _, ok := l.Arrivals[name]; ok {
		delete(l.Arrivals, name)
		l.unsaved = true
	}
}

// ForgetFunc is like Forget for each NodeConfig that is gone.
func (l *Log) ForgetFunc(isGone func(name string) bool) {
	for name := range l.Arrivals {
		if isGone(name) {
			l.Forget(name)
		}
	}
}

// MayReplace reports whether the current revision of a NodeConfig is to be applied, and arrived with or after the
// departure of the leaving one. If that is unknown, it returns true.
func (l *Log) MayReplace(name, leaving string) bool {
	a, isKnown := l.Arrivals[name]
	departure := l.Arrivals[leaving].Time

	return !isKnown || (a.Applies && !a.Time.Before(departure.Add(-l.Slack)))
}

// Save stores the Log if it has changed. A source in which nothing asks for pruning gets no file.
func (l *Log) Save(ctx context.Context) (err error) {
	if !l.unsaved {
		return nil
	}

	if l.isNeeded() {
		err = format().Save(ctx, l.tree.Own(), l.file, l.record, host.Attr{Private: true, Parents: 0o755})
	} else {
		err = format().Remove(l.tree.Own(), l.file)
	}

	l.unsaved = err != nil

	return err
}

func (l *Log) isNeeded() bool {
	for _, a := range l.Arrivals {
		if a.Prunes {
			return true
		}
	}

	return false
}
