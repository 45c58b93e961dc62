package controlplane

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/statefile"
)

// backupContent is stored with gzip, whose checksum detects damage.
type backupContent struct {
	Records map[string]json.RawMessage `json:"records"` // by key, each with its own version
}

func backupFormat() statefile.Format { return statefile.Format{Version: 1} }

// backup returns a backup of all durable records.
func (t *term) backup() ([]byte, error) {
	fence := t.peek(func(c *cluster.Cluster) { c.Journal().Fence() })
	if err := t.flush(fence); err != nil { // a deposed leader has old records
		return nil, err
	}

	content := backupContent{Records: map[string]json.RawMessage{}}
	t.commitMu.Lock()

	for key, data := range t.records {
		content.Records[key] = data
	}

	t.commitMu.Unlock()

	data, err := backupFormat().Encode(content)
	if err != nil {
		return nil, err
	}

	var compressed bytes.Buffer
	zip := gzip.NewWriter(&compressed)
	if _, err := zip.Write(data); err != nil {
		return nil, err
	}

	if err := zip.Close(); err != nil {
		return nil, err
	}

	return compressed.Bytes(), nil
}

// readBackup returns the records of a backup. It fails unless this build can load all of them.
func readBackup(path string) (map[string][]byte, error) {
	compressed, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}

	zip, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}

	data, err := io.ReadAll(zip)
	if err != nil {
		return nil, err
	}

	var content backupContent
	err = backupFormat().Decode("it", data, &content)
	if statefile.IsNewer(err) {
		return nil, err
	}

	records := make(map[string][]byte, len(content.Records))
	for key, record := range content.Records {
		records[key] = record
	}

	if err != nil || records[state.CAKey] == nil {
		return nil, errors.New("not a file from keel cluster backup")
	}

	if _, err := state.Decode(records); err != nil {
		return nil, err
	}

	return records, nil
}

func restore(ctx context.Context, env plugin.Env, set storeSettings) error {
	const electionTimeout = 15 * time.Second

	if len(env.Args) != 1 {
		return &report.ExitError{Code: report.ExitUsage, Err: errors.New("specify one snapshot file")}
	}

	records, err := readBackup(env.Args[0])
	if err != nil {
		return report.Invalid(fmt.Errorf("read snapshot %s: %w", env.Args[0], err))
	}

	if err := state.MarkRestored(records); err != nil {
		return err
	}

	db, err := set.open()
	if err != nil {
		return err
	}
	defer db.Close() //nolint:errcheck // commits are durable

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	election := time.AfterFunc(electionTimeout, func() {
		cancel(errors.New("a control plane uses this store: restore into another --etcd-prefix"))
	})
	defer election.Stop()

	err = db.Lead(ctx, func(ctx context.Context, existing map[string][]byte, commit store.Commit) error {
		election.Stop()

		if err := checkReplaceable(existing); err != nil {
			return err
		}

		return commit(ctx, replacement(existing, records))
	})
	if err != nil {
		return err
	}

	_, _ = fmt.Fprintf(env.Out,
		"Restored %d records into %s. Start the control plane, and check keel get nodes for Held nodes.\n",
		len(records), set.location())

	isSecret := func(key string) bool { return strings.HasPrefix(key, state.SecretPrefix) }
	if slices.ContainsFunc(state.SortedKeys(records), isSecret) {
		_, _ = fmt.Fprintln(env.Out, "Its Secrets are encrypted. Put their key back first: see --secret-key-file.")
	}

	return nil
}

// checkReplaceable accepts an empty store, and one in which a restore by no newer Keel was interrupted.
func checkReplaceable(existing map[string][]byte) error {
	if len(existing) == 0 {
		return nil
	}

	marker, interrupted := existing[state.RestoringKey]
	if !interrupted {
		return errors.New("the store is not empty: restore into another --state-dir or --etcd-prefix")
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
