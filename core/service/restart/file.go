package restart

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// FileFormat returns the format of the file that lists pending restarts. Unknown keys are errors,
// because ignoring one could lose a restart.
func FileFormat() statefile.Format {
	return statefile.Format{Version: 1, Strict: true, Indent: true}
}

// A File is a Journal that is stored in a file on the managed machine. Save is synced before it returns.
type File struct {
	tree *host.Tree
	path string
}

// NewFile returns the journal at path, a path on the machine. The first Save creates
// the file with mode 0600 and, if missing, its directory with mode 0700.
func NewFile(tree *host.Tree, path string) *File {
	return &File{tree: tree.Own(), path: path}
}

// Load reads the pending restarts from the file, and reports whether the file exists. If the file
// is unreadable, invalid or from a newer Keel, the error tells the user what to do.
func (f *File) Load(context.Context) (Record, bool, error) {
	var record Record

	err := FileFormat().Load(f.tree, f.path, &record)
	if err == nil {
		if invalid := record.readable(); invalid != nil {
			err = &statefile.CorruptError{Name: f.path, Reason: invalid.Error()}
		}
	}

	switch {
	case err == nil:
		return record, true, nil
	case errors.Is(err, fs.ErrNotExist):
		return Record{}, false, nil
	case errors.Is(err, fs.ErrPermission):
		return Record{}, false, fmt.Errorf("restart journal: %w: run keel as root to see whether a restart is due", err)
	case statefile.IsNewer(err):
		return Record{}, false, fmt.Errorf("restart journal %w", err)
	default:
		return Record{}, false, fmt.Errorf(
			"restart journal %w: restart the affected services manually, then remove the journal with keel node "+
				"restarts drop",
			err,
		)
	}
}

// Save writes the record, with mode 0600.
func (f *File) Save(ctx context.Context, r Record) error {
	if err := r.valid(); err != nil {
		return fmt.Errorf("restart journal %s: %w", f.path, err)
	}

	if r.Units == nil {
		r.Units = map[string]string{} // Load refuses null
	}

	// Directories above the journal's own, such as /var/lib, are shared with others and must not get mode 0700.
	if _, err := f.tree.Mkdir(path.Dir(path.Dir(f.path)), 0o755); err != nil {
		return err
	}

	attr := host.Attr{Mode: new(fs.FileMode(0o600)), Parents: 0o700, Last: host.Refuse}

	return FileFormat().Save(ctx, f.tree, f.path, r, attr)
}

// Clear removes the file, even if it is unreadable. It refuses to remove a file from a later release of Keel. A missing
// file is not an error.
func (f *File) Clear(context.Context) error {
	if err := FileFormat().CheckReplaceable(f.tree, f.path); statefile.IsNewer(err) {
		return fmt.Errorf("restart journal %w", err)
	}

	_, err := f.tree.Remove(f.path)

	return err
}
