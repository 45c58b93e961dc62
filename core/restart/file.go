package restart

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"

	"github.com/tlspu/keel/core/host"
)

// maxRecord limits the size of a record in bytes.
const maxRecord = 1 << 20

// A File is a Journal in a file of a machine. Save is synced before it returns.
type File struct {
	tree *host.Tree
	path string
}

// NewFile returns the journal at path, a path on the machine. The first Save creates
// the file with mode 0600 and, if missing, its directory with mode 0700.
func NewFile(tree *host.Tree, path string) *File {
	return &File{tree: tree.Own(), path: path}
}

// Load reads the record. An unreadable or invalid file is an error that describes what to
// do: an unknown restart may be pending.
func (f *File) Load(context.Context) (rec Record, ok bool, err error) {
	text, err := f.tree.Read(f.path, maxRecord)
	if errors.Is(err, fs.ErrNotExist) {
		return Record{}, false, nil
	}
	if errors.Is(err, fs.ErrPermission) {
		return Record{}, false, fmt.Errorf("restart journal: %w: run keel as root to see whether a restart is due", err)
	}
	if err == nil {
		rec, err = parse(text)
	}

	if err != nil {
		return Record{}, false, fmt.Errorf(
			"restart journal %s: %w: restart the affected services manually, then remove it with keel node restarts drop",
			f.path, err)
	}

	return rec, true, nil
}

// parse is strict: content that Keel does not understand may be a pending restart.
func parse(text []byte) (rec Record, err error) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()

	if err := d.Decode(&rec); err != nil {
		return Record{}, fmt.Errorf("invalid record: %w", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return Record{}, errors.New("unexpected data after the record")
	}

	return rec, rec.readable()
}

// Save writes the record, with mode 0600.
func (f *File) Save(ctx context.Context, r Record) error {
	if err := r.valid(); err != nil {
		return fmt.Errorf("restart journal %s: %w", f.path, err)
	}

	if r.Units == nil {
		r.Units = map[string]string{} // Load refuses null
	}

	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return fmt.Errorf("restart journal %s: %w", f.path, err)
	}

	// Directories above the journal's own, such as /var/lib, are shared.
	if _, err := f.tree.Mkdir(path.Dir(path.Dir(f.path)), 0o755); err != nil {
		return err
	}

	mode := fs.FileMode(0o600)
	_, err = f.tree.Put(ctx, f.path, bytes.NewReader(append(text, '\n')), host.Attr{
		Mode:    &mode,
		Parents: 0o700,
		Last:    host.Refuse,
		Private: true,
	})

	return err
}

// Clear removes the file. A missing file is not an error.
func (f *File) Clear(context.Context) error {
	_, err := f.tree.Remove(f.path)
	return err
}
