// Package statefile loads and saves the records that Keel keeps from one run to the next. Each package that stores a
// record describes it with a [Format], and calls the methods of that Format.
//
// A record is a struct in which every field has an explicit JSON key. It is stored as one object, together with the
// version of its format:
//
//	{"formatVersion":1,"name":"motd","claims":["file:/etc/motd"]}
//
// Loading can fail in four ways, and callers must keep them apart:
//
//   - [IsMissing]: there is no record.
//   - [IsCorrupt]: no release of Keel wrote this content. The caller may replace it.
//   - [IsNewer]: a later release wrote it. The caller must stop, and leave the record untouched.
//   - Any other error: the record could not be read, so its content is unknown.
//
// A few files follow other rules. A file needs no record if only its existence matters, such as the one that marks a
// command as failed. /etc/keel/monitor.json has no version, because every apply generates it again from the instance
// spec. /var/lib/keel/spec/overlays.yaml is YAML with an optional formatVersion, because the earlier tools for
// appliances write it too. The kata annotations that 5-Spot defines use 5-Spot's format.
package statefile

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile/codec"
)

// DefaultMaxSize is the size limit of a file, in bytes, unless its Format sets another.
const DefaultMaxSize = 1 << 20

type (
	// A NewerError reports a record that a later release of Keel wrote.
	NewerError = codec.NewerError

	// A CorruptError reports content that no release of Keel writes.
	CorruptError = codec.CorruptError
)

// IsMissing reports whether err says that the file does not exist.
func IsMissing(err error) bool {
	return host.IsMissing(err)
}

// IsCorrupt reports whether err wraps a *CorruptError.
func IsCorrupt(err error) bool {
	return errors.As(err, new(*CorruptError))
}

// IsNewer reports whether err wraps a *NewerError.
func IsNewer(err error) bool {
	return errors.As(err, new(*NewerError))
}

// A Format describes how one type of record is stored.
type Format struct {
	// Version is written to every record, and is the highest version that this build reads. It starts at 1. Raise it
	// with every change that an older build would misread, or would lose by saving the record again.
	Version int

	// Migrations convert the records of earlier versions when they are loaded. Migrations[n] converts from version n to
	// the next. A version whose records need no conversion has no entry.
	Migrations map[int]Migration

	// MaxSize limits the size of a file, in bytes. Zero means DefaultMaxSize.
	MaxSize int64

	// Strict makes loading fail with a *CorruptError if a record has an unknown key. Otherwise the key is ignored.
	Strict bool

	// Indent writes each key on its own line, for files that people read.
	Indent bool
}

// Encode returns the struct record as JSON, with the format version added. Use it instead of Save
// for data that does not get a file of its own. It does not enforce MaxSize.
func (f Format) Encode(record any) ([]byte, error) {
	data, err := codec.Encode(f.Version, record)
	if err != nil || !f.Indent {
		return data, err
	}

	var indented bytes.Buffer
	err = json.Indent(&indented, data, "", "  ")

	return indented.Bytes(), err
}

// Decode reads the result of Encode into a struct, which is passed as a pointer. The name identifies the record in
// errors. An error is a *NewerError or a *CorruptError, and never quotes a value.
//
// After a *CorruptError, the struct may be partly filled.
func (f Format) Decode(name string, data []byte, into any) error {
	data, err := f.migrate(name, data)
	if err != nil {
		return err
	}

	return codec.Decode(name, data, f.Version, f.Strict, into)
}

// Files is where records are read from: a *host.View or a *host.Tree.
type Files interface {
	Open(path string) (*os.File, error)
}

// Load reads the file at path into a struct, which is passed as a pointer. Every error names the path.
func (f Format) Load(files Files, path string, into any) error {
	return f.load(files, path, path, into)
}

// Save atomically replaces the file at path with record. Only the owner can read the file, unless attr sets a mode.
//
// Save replaces a corrupt file, but refuses to replace a file that is unreadable or that a later release wrote. It also
// refuses to write a record that Load would find too large. The caller must exclude other writers, for example with the
// host lock.
func (f Format) Save(ctx context.Context, tree *host.Tree, path string, record any, attr host.Attr) error {
	return f.save(ctx, tree, path, path, record, attr)
}

// Remove deletes the file at path. It fails if the file is unreadable, or if a later release wrote it. A missing file
// is not an error.
func (f Format) Remove(tree *host.Tree, path string) error {
	if err := f.CheckReplaceable(tree, path); err != nil {
		return err
	}

	_, err := tree.Remove(path)

	return err
}

// CheckReplaceable returns an error if the file at path is unreadable, or if a later release wrote it. Call it before
// you rename or delete a record by other means than Save and Remove.
func (f Format) CheckReplaceable(files Files, path string) error {
	return f.checkReplaceable(files, path, path)
}

// LoadFile is like Load, but takes an ordinary path instead of a path below a host's root. Use it for a file such as
// one in a daemon's state directory.
func (f Format) LoadFile(path string, into any) error {
	dir, err := host.OpenView(filepath.Dir(path))
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	defer func() { _ = dir.Close() }() // nothing was written

	return f.load(dir, filepath.Base(path), path, into)
}

// SaveFile is like Save, but takes an ordinary path, as LoadFile does. The directory must exist.
func (f Format) SaveFile(ctx context.Context, path string, record any) error {
	dir, err := host.OpenTree(filepath.Dir(path))
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}

	err = f.save(ctx, dir, filepath.Base(path), path, record, host.Attr{})

	return errors.Join(err, dir.Close())
}

func (f Format) maxSize() int64 {
	return cmp.Or(f.MaxSize, DefaultMaxSize)
}

// read returns the content of the file at path, up to one byte more than the size limit, so that
// the caller can detect an oversized file.
func (f Format) read(files Files, path string) ([]byte, error) {
	// An oversized file is not an error here. A later release with a higher limit may have written
	// it, and the caller can tell that from the version at its beginning.
	file, err := files.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // nothing was written

	return io.ReadAll(io.LimitReader(file, f.maxSize()+1))
}

func (f Format) load(files Files, path, name string, into any) error {
	data, err := f.read(files, path)
	if err != nil {
		return named(name, path, err)
	}

	if int64(len(data)) <= f.maxSize() {
		return f.Decode(name, data, into)
	}

	if err := codec.CheckVersion(name, data, f.Version); IsNewer(err) {
		return err
	}

	return &CorruptError{Name: name, Reason: fmt.Sprintf("larger than %d bytes", f.maxSize())}
}

func (f Format) checkReplaceable(files Files, path, name string) error {
	data, err := f.read(files, path)
	if IsMissing(err) {
		return nil
	}
	if err != nil {
		return named(name, path, err)
	}

	if err := codec.CheckVersion(name, data, f.Version); IsNewer(err) {
		return err
	}

	return nil
}

func (f Format) save(ctx context.Context, tree *host.Tree, path, name string, record any, attr host.Attr) error {
	data, err := f.Encode(record)
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}

	data = append(data, '\n')
	if int64(len(data)) > f.maxSize() {
		return fmt.Errorf("write %s: the record has %d bytes, and the limit is %d", name, len(data), f.maxSize())
	}

	err = f.checkReplaceable(tree, path, name)
	if IsNewer(err) {
		return err
	}
	if err != nil {
		return fmt.Errorf("write %s: cannot check its format: %w", name, err)
	}

	attr.Private = true
	_, err = tree.Put(ctx, path, bytes.NewReader(data), attr)

	return named(name, path, err)
}

// named adds a file's full name to an error from package host. That package knows only the path below the managed root.
func named(name, path string, err error) error {
	if err == nil || name == path {
		return err
	}

	return fmt.Errorf("%s: %w", name, err)
}
