package controlplane

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/tlspu/keel/backends/jail/controlplane/scheduler"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// A snapshot is a gzipped JSON object of all records. The gzip checksum detects damage.
func (t *term) snapshot() ([]byte, error) {
	if err := t.flush(t.peek((*scheduler.Cluster).Fence)); err != nil { // a deposed leader has old records
		return nil, err
	}
	t.commitMu.Lock()
	records := maps.Clone(t.records)
	t.commitMu.Unlock()
	var out bytes.Buffer
	zip := gzip.NewWriter(&out)
	err := errors.Join(json.NewEncoder(zip).Encode(records), zip.Close())
	return out.Bytes(), err
}

func readSnapshot(path string) (records map[string][]byte, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	zip, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	if data, err = io.ReadAll(zip); err != nil {
		return nil, err
	}
	if json.Unmarshal(data, &records) != nil || records[caKey] == nil {
		return nil, errors.New("not a file from keel cluster backup")
	}
	return records, nil
}

// restoringKey exists while a restore is incomplete.
const restoringKey = "restoring"

func restore(ctx context.Context, env plugin.Env, s storeSettings) error {
	if len(env.Args) != 1 {
		return &report.ExitError{Code: report.ExitUsage, Err: errors.New("specify one snapshot file")}
	}
	records, err := readSnapshot(env.Args[0])
	if err != nil {
		return report.Invalid(fmt.Errorf("read snapshot %s: %w", env.Args[0], err))
	}
	db, err := s.open()
	if err != nil {
		return err
	}
	defer db.Close() //nolint:errcheck // commits are durable
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	election := time.AfterFunc(15*time.Second, func() { cancel(errors.New("a control plane uses this store: restore into another --etcd-prefix")) })
	defer election.Stop()
	return db.Lead(ctx, func(ctx context.Context, existing map[string][]byte, commit store.Commit) error {
		election.Stop()
		if len(existing) > 0 && existing[restoringKey] == nil {
			return errors.New("the store is not empty: restore into another --state-dir or --etcd-prefix")
		}
		writes := []store.Write{{Key: restoringKey, Value: []byte("true")}}
		delete(existing, restoringKey)
		for key := range existing {
			writes = append(writes, store.Write{Key: key})
		}
		for _, key := range slices.Sorted(maps.Keys(records)) {
			writes = append(writes, store.Write{Key: key, Value: records[key]})
		}
		if err := commit(ctx, append(writes, store.Write{Key: restoringKey})); err != nil {
			return err
		}
		_, _ = fmt.Fprintf(env.Out, "Restored %d records into %s. Start the control plane, and check keel get nodes for Held nodes.\n", len(records), s.location())
		return nil
	})
}
