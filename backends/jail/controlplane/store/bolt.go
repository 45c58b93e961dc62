package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// boltStore relies on bbolt's file lock for leadership.
type boltStore struct{ *bbolt.DB }

const bucket = "keel"

// OpenBolt opens or creates an embedded store.
func OpenBolt(path string) (Store, error) {
	var s boltStore
	err := guard(func() (err error) {
		s.DB, err = bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Second})
		return err
	})
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return nil, fmt.Errorf("%s is locked: stop the control plane that uses it", path)
	case errors.Is(err, bolterrors.ErrInvalid), errors.Is(err, bolterrors.ErrChecksum):
		return nil, fmt.Errorf("%s: %w: %w", path, err, ErrCorrupt)
	case err != nil:
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return s, nil
}

// guard converts the panics and memory faults that a damaged file causes in bbolt.
func guard(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%v: %w", cause, ErrCorrupt)
		}
	}()
	return f()
}

func (s boltStore) update(f func(*bbolt.Bucket) error) error {
	return guard(func() error {
		return s.Update(func(tx *bbolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte(bucket))
			if err != nil {
				return err
			}
			return f(b)
		})
	})
}

func (s boltStore) Init(_ context.Context, key string, value []byte) ([]byte, error) {
	err := s.update(func(b *bbolt.Bucket) (err error) {
		if stored := b.Get([]byte(key)); stored != nil {
			value, err = unseal(key, stored)
			return err
		}
		if value == nil {
			return nil
		}
		return b.Put([]byte(key), seal(key, value))
	})
	return value, err
}

func (s boltStore) Lead(ctx context.Context, f func(context.Context, map[string][]byte, Commit) error) error {
	records := map[string][]byte{}
	if err := s.update(func(b *bbolt.Bucket) error {
		return b.ForEach(func(key, stored []byte) (err error) {
			records[string(key)], err = unseal(string(key), stored)
			return err
		})
	}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return f(ctx, records, func(_ context.Context, writes []Write) error {
		// The transaction is atomic, and bbolt inserts sorted keys in linear time.
		writes = slices.SortedStableFunc(slices.Values(writes), func(a, b Write) int { return cmp.Compare(a.Key, b.Key) })
		return s.update(func(b *bbolt.Bucket) error {
			err := ctx.Err() // a term that is over must not write
			for _, w := range writes {
				if w.Value == nil {
					err = cmp.Or(err, b.Delete([]byte(w.Key)))
				} else {
					err = cmp.Or(err, b.Put([]byte(w.Key), seal(w.Key, w.Value)))
				}
			}
			return err
		})
	})
}
