package backup

import (
	"context"
	"errors"
	"time"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
)

// ErrNotEmpty refuses a restore over a cluster.
var ErrNotEmpty = errors.New("the store is not empty")

// Restore fills an empty store, and can be repeated if it is interrupted. The store's era is at least that given: see
// [state.Meta]. prepare may be nil. It runs once the store is known to be empty, and before anything is written.
func (a Archive) Restore(ctx context.Context, db store.Store, era int64, prepare func() error) error {
	const electionTimeout = 15 * time.Second

	records := a.stored()
	if err := state.MarkRestored(records); err != nil {
		return err
	}

	if err := state.BeginEra(records, era); err != nil {
		return err
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	election := time.AfterFunc(electionTimeout, func() {
		cancel(errors.New("a control plane uses this store: restore into another --etcd-prefix"))
	})
	defer election.Stop()

	return db.Lead(ctx, func(ctx context.Context, existing map[string][]byte, commit store.Commit) error {
		election.Stop()

		err := checkReplaceable(existing)
		if err == nil && prepare != nil {
			err = prepare()
		}
		if err != nil {
			return err
		}

		return commit(ctx, replacement(existing, records))
	})
}

// checkReplaceable accepts an empty store, and one in which a restore by no newer Keel was interrupted.
func checkReplaceable(existing map[string][]byte) error {
	if len(existing) == 0 {
		return nil
	}

	marker, interrupted := existing[state.RestoringKey]
	if !interrupted {
		return ErrNotEmpty
	}

	_, err := state.Decode(map[string][]byte{state.RestoringKey: marker})

	return err
}

// replacement returns the writes that replace all records. After any but the last, the store is
// marked as incomplete.
func replacement(existing, records map[string][]byte) []store.Write {
	writes := []store.Write{{Key: state.RestoringKey, Value: state.Encode(struct{}{})}}

	for key := range existing {
		if key != state.RestoringKey {
			writes = append(writes, store.Write{Key: key})
		}
	}

	for _, key := range state.SortedKeys(records) {
		writes = append(writes, store.Write{Key: key, Value: records[key]})
	}

	return append(writes, store.Write{Key: state.RestoringKey})
}
