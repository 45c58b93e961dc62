package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
)

// MaxEvents is the number of events that are kept. Once there are that many, a new event overwrites the oldest.
const MaxEvents = 1000

// maxMessage limits the length in bytes of any text that may come from a node.
const maxMessage = 1000

// Events is the log of the control plane's decisions.
type Events struct {
	journal  *Journal
	clock    func() time.Time
	recent   []clusterapi.Event // oldest first
	unlogged []clusterapi.Event
}

func newEvents(journal *Journal, clock func() time.Time, stored map[string]clusterapi.Event) *Events {
	recent := slices.SortedFunc(maps.Values(stored), func(a, b clusterapi.Event) int {
		return cmp.Compare(a.Sequence, b.Sequence)
	})

	return &Events{journal: journal, clock: clock, recent: recent}
}

// Record stores an event about an object, such as "node/node-1".
func (e *Events) Record(object, reason, format string, args ...any) {
	event := clusterapi.Event{
		Sequence: 1,
		Time:     e.clock().UTC(),
		Object:   object,
		Reason:   reason,
		Message:  document.Cut(fmt.Sprintf(format, args...), maxMessage),
	}

	if len(e.recent) > 0 {
		event.Sequence = e.recent[len(e.recent)-1].Sequence + 1
	}

	e.journal.Put(EventPrefix+strconv.FormatUint(event.Sequence%MaxEvents, 10), event)
	e.recent = append(e.recent[max(0, len(e.recent)+1-MaxEvents):], event)
	e.unlogged = append(e.unlogged, event)
}

// List returns the events, oldest first.
func (e *Events) List() []clusterapi.Event {
	return append([]clusterapi.Event{}, e.recent...)
}

// TakeUnlogged returns the events that were recorded since its last call.
func (e *Events) TakeUnlogged() []clusterapi.Event {
	events := e.unlogged
	e.unlogged = nil

	return events
}
