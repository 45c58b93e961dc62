package backup

import (
	"context"
	"errors"
	"time"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
)

// ErrNotEmpty means that a restore was refused because the store already holds a cluster.
var ErrNotEmpty = errors.New("the store is not empty")

// Restore writes the backup into db, which must be empty. An interrupted Restore can be repeated.
// era is the minimum value for the restore counter, [state.Meta.Era]. If prepare is not nil, it is
// called once db is known to be empty, and before anything is written.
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
		cancel(errors.New("a running control plane uses this store: restore into another --etcd-prefix"))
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

// checkReplaceable returns an error unless the store is empty or holds an interrupted restore. It also refuses an
// interrupted restore that a newer Keel began.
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

// replacement returns the writes that replace the existing records with the new ones. The first write marks the store
// as incomplete and the last removes that mark, so an interrupted restore is detected.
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
