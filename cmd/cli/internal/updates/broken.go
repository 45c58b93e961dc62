package updates

import (
	"context"
	"slices"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

const (
	brokenFile = "/var/lib/keel/packages/broken.json"

	// Pause is how long a version that has failed is left out. Each try may cause an outage, but the cause may also have
	// been on the host.
	Pause = 7 * 24 * time.Hour
)

// A Failure is an update that was rolled back when it was tried alone.
type Failure struct {
	Update

	Time time.Time `json:"time"`
}

// Broken lists the updates that keel upgrade leaves out.
type Broken struct {
	Failures []Failure `json:"failures"`
}

func format() statefile.Format { return statefile.Format{Version: 1} }

// LoadBroken returns the failures whose Pause has not ended. If they are unreadable, each update gets another try.
func LoadBroken(tree *host.Tree, now time.Time) (b Broken) {
	_ = format().Load(tree, brokenFile, &b)
	b.Failures = slices.DeleteFunc(b.Failures, func(f Failure) bool { return now.Sub(f.Time) >= Pause })

	return b
}

// Add notes that updates have failed.
func (b *Broken) Add(failed []Update, now time.Time) {
	for _, u := range failed {
		b.Failures = append(b.Failures, Failure{Update: u, Time: now.UTC()})
	}
}

// Keep forgets the failures of all updates that are no longer pending.
func (b *Broken) Keep(pending []Update) {
	b.Failures = slices.DeleteFunc(b.Failures, func(f Failure) bool { return !slices.Contains(pending, f.Update) })
}

// Updates returns the updates that have failed.
func (b Broken) Updates() (all []Update) {
	for _, f := range b.Failures {
		all = append(all, f.Update)
	}

	return all
}

// Save stores b.
func (b Broken) Save(ctx context.Context, tree *host.Tree) error {
	if len(b.Failures) == 0 {
		return format().Remove(tree.Own(), brokenFile)
	}

	return format().Save(ctx, tree.Own(), brokenFile, b, host.Attr{Parents: 0o755})
}
