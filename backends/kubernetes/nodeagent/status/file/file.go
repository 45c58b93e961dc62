// Package file stores the status of each NodeConfig in a JSON file. Its Store is the status.Store of keel node-agent
// --source=dir, and keel status reads the files with Format.
package file

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/status"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/statefile"
)

// maxStatus is the maximum size of a status file in bytes.
const maxStatus = 64 << 10

// Format returns the format of a status file, which holds a v1alpha1.NodeStatus.
func Format() statefile.Format {
	return statefile.Format{Version: 1, MaxSize: maxStatus, Strict: true, Indent: true}
}

// corruptSuffix is appended to the name of a corrupt status file to name its backup.
const corruptSuffix = ".broken"

// Store keeps one status file per NodeConfig.
type Store struct {
	tree *host.Tree // the agent's own root, not the managed one
	dir  string     // absolute
	log  *slog.Logger
}

// Open returns a Store that writes to the given directory, which it creates if needed. That directory must be outside
// the configuration directory, or the agent would read the statuses as documents.
func Open(dir, configDir string, log *slog.Logger) (*Store, error) {
	path, err := filepath.Abs(dir)
	if err != nil || dir == "" {
		return nil, &report.ExitError{Code: report.ExitInvalid, Err: errors.New("state-dir: must not be empty")}
	}

	root, err := host.OpenTree("/")
	if err != nil {
		return nil, err
	}

	w := &Store{tree: root.Own(), dir: path, log: log}
	if err := w.ensureDir(); err != nil {
		return nil, errors.Join(fmt.Errorf("state-dir: %w", err), root.Close())
	}

	if isInside(path, configDir) {
		err := &report.ExitError{
			Code: report.ExitInvalid,
			Err:  fmt.Errorf("state-dir %s: must be outside config-dir", dir),
		}

		return nil, errors.Join(err, root.Close())
	}

	return w, nil
}

// isInside reports whether the absolute path is the directory dir, or lies below it.
func isInside(path, dir string) bool {
	parent := filepath.Dir(path)
	return sameDirectory(path, dir) || (parent != path && isInside(parent, dir))
}

// sameDirectory reports whether both paths exist and lead to the same place.
func sameDirectory(a, b string) bool {
	infoA, err := os.Stat(a)
	if err != nil {
		return false
	}

	infoB, err := os.Stat(b)
	return err == nil && os.SameFile(infoA, infoB)
}

// ensureDir creates the directory, which may have been removed in the meantime.
func (st *Store) ensureDir() error {
	if _, err := st.tree.Mkdir(filepath.Dir(st.dir), 0o755); err != nil {
		return err
	}

	_, err := st.tree.Mkdir(st.dir, 0o700) // messages and digests are for root only
	return err
}

func (st *Store) path(file string) string { return filepath.Join(st.dir, file) }

// Save writes a status if it changed. An error is logged, and the next run retries.
func (st *Store) Save(ctx context.Context, name string, _ types.UID, s v1alpha1.NodeStatus) {
	file := nodeconfig.FileName(name)

	before, exists, err := st.load(file)
	if exists && err == nil && !status.NeedsUpdate(before, s) {
		return
	}

	if statefile.IsCorrupt(err) {
		st.backUp(ctx, file, err)
	}

	if err := st.save(ctx, file, s); err != nil {
		st.log.Error("failed to write status", "target", name, "err", err)
	}
}

func (st *Store) save(ctx context.Context, file string, s v1alpha1.NodeStatus) error {
	if err := st.ensureDir(); err != nil {
		return err
	}

	return Format().Save(ctx, st.tree, st.path(file), s, host.Attr{Mode: new(fs.FileMode(0o600))})
}

// load reads a status file.
func (st *Store) load(file string) (s v1alpha1.NodeStatus, exists bool, err error) {
	err = Format().Load(st.tree, st.path(file), &s)
	if err != nil {
		return s, !statefile.IsMissing(err), err
	}

	knownResult := s.LastResult == v1alpha1.Success || s.LastResult == v1alpha1.Error
	if s.LastRunTime.IsZero() || !knownResult {
		return s, true, &statefile.CorruptError{Name: st.path(file), Reason: "not a valid status"}
	}

	return s, true, nil
}

// backUp keeps a copy of a corrupt status file for inspection.
func (st *Store) backUp(ctx context.Context, file string, why error) {
	data, err := st.tree.Read(st.path(file), maxStatus)
	if err == nil {
		_, err = st.tree.Put(ctx, st.path(file+corruptSuffix), bytes.NewReader(data), host.Attr{Private: true})
	}

	if err != nil {
		st.log.Error("replacing corrupt status file", "file", st.path(file), "err", why)
		return
	}

	st.log.Error("replacing corrupt status file after backing it up",
		"file", st.path(file),
		"backup", st.path(file+corruptSuffix),
		"err", why,
	)
}

// Current reads the status of a NodeConfig.
func (st *Store) Current(name string) (v1alpha1.NodeStatus, bool) {
	s, exists, err := st.load(nodeconfig.FileName(name))
	return s, exists && err == nil
}

// Stored returns true, because Save is synchronous.
func (st *Store) Stored(string) bool { return true }

// Err returns nil: write errors are logged.
func (st *Store) Err() error { return nil }

// Close closes the directory. All statuses are already on disk.
func (st *Store) Close(context.Context) error { return st.tree.Close() }

// Names returns the names of the NodeConfigs that selected this host, according to the stored statuses. It omits names
// that nodeconfig.FileName shortens, because they cannot be recovered from the file name.
func (st *Store) Names() map[string]bool {
	names := map[string]bool{}

	files, err := st.tree.List(st.dir)
	if err != nil && !host.IsMissing(err) {
		st.log.Error("failed to list status files", "err", err)
	}

	for _, file := range files {
		name, ours := strings.CutSuffix(file, nodeconfig.Suffix)
		if !ours || nodeconfig.FileName(name) != file {
			continue
		}

		s, exists, err := st.load(file)
		if err == nil && exists && s.Reason != v1alpha1.ReasonNotSelected {
			names[name] = true
		}
	}

	return names
}

// Prune removes the status files of all NodeConfigs except the named ones. It does not remove files that hold no valid
// status.
func (st *Store) Prune(keep []string) {
	kept := make(map[string]bool, len(keep))
	for _, name := range keep {
		kept[nodeconfig.FileName(name)] = true
	}

	files, err := st.tree.List(st.dir)
	if host.IsMissing(err) {
		return
	}

	if err != nil {
		st.log.Error("failed to list status files", "err", err)
		return
	}

	for _, file := range files {
		if kept[file] || !strings.HasSuffix(file, nodeconfig.Suffix) {
			continue
		}

		if _, exists, err := st.load(file); err != nil || !exists {
			continue
		}
		if _, err := st.tree.Remove(st.path(file)); err != nil {
			st.log.Error("failed to remove the status of a deleted NodeConfig", "file", st.path(file), "err", err)
		}
	}
}
