// Package store persists the control plane's records in bbolt or etcd.
package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// A Write sets a key, or deletes it if Value is nil.
type Write struct {
	Key   string
	Value []byte
}

// A Store holds records that only its current leader can change.
type Store interface {
	// Init sets a key unless it exists, and returns its value. It does not need leadership.
	// With a nil value it only reads, and returns nil for a missing key.
	Init(ctx context.Context, key string, value []byte) ([]byte, error)
	// Lead waits for leadership and calls f, whose context is cancelled when leadership is lost.
	Lead(ctx context.Context, f func(ctx context.Context, records map[string][]byte, commit Commit) error) error
	Close() error
}

// Commit is the function with which a leader writes to the [Store]. It makes the writes durable, in order. After an
// error any prefix of them may be stored.
type Commit func(ctx context.Context, writes []Write) error

// ErrCorrupt means that retrying cannot help.
var ErrCorrupt = errors.New("the store is corrupt: restore a snapshot into an empty store")

// seal prepends a checksum, because bbolt has none for its data pages.
func seal(key string, value []byte) []byte {
	sum := crc32.Update(crc32.ChecksumIEEE([]byte(key)), crc32.IEEETable, value)
	return append(binary.BigEndian.AppendUint32(nil, sum), value...)
}

// unseal verifies a stored value and returns a copy.
func unseal(key string, stored []byte) ([]byte, error) {
	if len(stored) < crc32.Size || !bytes.Equal(seal(key, stored[crc32.Size:]), stored) {
		return nil, fmt.Errorf("record %q has a bad checksum: %w", key, ErrCorrupt)
	}
	return bytes.Clone(stored[crc32.Size:]), nil
}
