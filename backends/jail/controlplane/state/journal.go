package state

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
)

// History lists the store's earlier leadership terms, each with its last position, oldest first. It shows whether a
// node has seen writes that this store lacks.
type History []clusterapi.Position

const maxHistory = 1000

// Includes reports whether the store, which is now at current, has been at a position. It has not
// if it was restored from an older copy, or if another control plane has taken over.
func (h History) Includes(current, position clusterapi.Position) bool {
	if position == (clusterapi.Position{}) {
		return true
	}

	within := func(end clusterapi.Position) bool {
		return position.Term == end.Term && position.Revision <= end.Revision
	}

	return within(current) || slices.ContainsFunc(h, within)
}

// A Journal queues the writes to the store until they are committed, and gives each a revision. A crash may commit only
// the first few, so callers order their writes such that the state is valid after each.
type Journal struct {
	position clusterapi.Position
	history  History
	queue    []store.Write

	// firstGeneration depends on the term, because revisions repeat after a restore.
	firstGeneration uint64
}

// BeginTerm returns the journal of a new term, whose name must be unique. It fails if the store
// was created with other ranges.
func BeginTerm(term string, ranges Ranges, records *Records) (*Journal, error) {
	meta := Meta{Ranges: ranges}
	if records.Meta != nil {
		meta = *records.Meta
	}

	meta.Encrypted = ranges.Encrypted
	if meta.Ranges != ranges {
		return nil, fmt.Errorf("the address ranges cannot change: use --cluster-cidr %s --service-cidr %s",
			meta.ClusterCIDR, meta.ServiceCIDR)
	}

	recent := meta.History[max(0, len(meta.History)-maxHistory):]
	meta.History = append(slices.Clip(recent), records.Position)

	sum := sha256.Sum256([]byte(term))
	journal := &Journal{
		position:        clusterapi.Position{Term: term, Revision: records.Position.Revision},
		history:         meta.History,
		firstGeneration: binary.BigEndian.Uint64(sum[:]) >> 12, // exact as a JSON number
	}

	journal.Put(MetaKey, meta)

	return journal, nil
}

// Put queues a record.
func (j *Journal) Put(key string, record any) {
	j.add(store.Write{Key: key, Value: Encode(record)})
}

// Delete queues the deletion of a record.
func (j *Journal) Delete(key string) {
	j.add(store.Write{Key: key})
}

// Fence queues a write without effect, so that a deposed leader cannot report "unchanged".
func (j *Journal) Fence() {
	j.Delete("fence")
}

func (j *Journal) add(write store.Write) {
	j.position.Revision++
	j.queue = append(j.queue, write)
}

// TakeWrites returns the queued writes, and empties the queue.
func (j *Journal) TakeWrites() []store.Write {
	writes := j.queue
	j.queue = nil

	if len(writes) == 0 {
		return nil
	}

	// The position precedes the records, so that no revision is used twice. It follows the
	// history, which preserves its previous value.
	at := 0
	if writes[0].Key == MetaKey {
		at = 1
	}

	return slices.Insert(writes, at, store.Write{Key: PositionKey, Value: Encode(j.position)})
}

// Position returns the position of the last write, even if that write is still queued.
func (j *Journal) Position() clusterapi.Position { return j.position }

// Revision counts all writes, including queued ones.
func (j *Journal) Revision() uint64 { return j.position.Revision }

// History returns the earlier terms. It does not change during a term.
func (j *Journal) History() History { return j.history }

// nextGeneration returns a generation for the next write. It is unique, and not 0.
func (j *Journal) nextGeneration() uint64 {
	return j.firstGeneration + j.Revision() + 1
}
