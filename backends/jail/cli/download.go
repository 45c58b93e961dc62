package cli

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// A destination is a local path for data from a jail, without symlinks. No jail can replace base. A jail may have
// a mount of the directories below it, so rest must be opened without following symlinks.
type destination struct {
	base string
	rest string // relative; "." for base itself
}

// findDestination resolves a local path. It refuses one that passes through a symlink in a directory where a jail can
// write, or once could.
func (c *Client) findDestination(ctx context.Context, name string) (destination, error) {
	statuses, err := fetch[[]jailapi.JailStatus](ctx, c, jailapi.GetJails, "", nil)
	if err != nil {
		return destination{}, err
	}

	var jails []*apijail.Jail

	for _, status := range statuses {
		if status.Record.Spec != nil {
			jails = append(jails, status.Record.Spec)
		}
	}

	return resolveDestination(name, jails)
}

func resolveDestination(name string, jails []*apijail.Jail) (destination, error) {
	if !filepath.IsAbs(name) {
		dir, err := os.Getwd()
		if err != nil {
			return destination{}, err
		}

		name = rootfs.Follow(dir).Target + "/" + name
	}

	lookup := rootfs.Follow(name)

	for _, link := range lookup.Symlinks {
		if permission.WritableAbove(link, jails) != "" {
			return destination{}, fmt.Errorf("cannot write through the symlink %s, which a jail may have planted: "+
				"check it with ls -l, and name the real path", document.Quote(link))
		}
	}

	base := permission.WritableAbove(lookup.Target, jails)
	if base == "" {
		base = path.Dir(lookup.Target)
	}

	rest, err := filepath.Rel(base, lookup.Target)

	return destination{base: base, rest: rest}, err
}

// A download extracts the archive that tar in a jail has made of one file or directory. A hostile jail has its own tar,
// so nothing in the archive is trusted.
//
// A download creates only directories and regular files, and follows no symlink. A symlink from a jail would otherwise
// redirect a later download, or any other program of root, to a file of the host.
type download struct {
	source string      // the name that the archive must have at its top
	to     destination // what becomes of source
	warn   func(text string)
}

// newDownload chooses the destination as cp does: an existing directory receives the source under its own name.
// written is the destination as the user wrote it.
func newDownload(source string, isDir bool, to destination, written string) (download, error) {
	info, err := os.Lstat(path.Join(to.base, to.rest))

	switch {
	case err == nil && info.IsDir():
		to.rest = path.Join(to.rest, source)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return download{}, err
	case err == nil && !info.Mode().IsRegular():
		return download{}, fmt.Errorf("%s is neither a directory nor a regular file: choose another destination", written)
	case err == nil && isDir:
		return download{}, fmt.Errorf("cannot copy a directory to the file %s: choose another destination", written)
	case !isDir && (strings.HasSuffix(written, "/") || strings.HasSuffix(written, "/.")):
		return download{}, fmt.Errorf("there is no directory %s: create it", written)
	}

	return download{source: source, to: to}, nil
}

// extract reads an archive to its end.
func (d download) extract(packed io.Reader) error {
	for in := tar.NewReader(packed); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, packed) // up to the exit status
			return err
		}

		if err != nil {
			return err
		}

		if err := d.extractEntry(h, in); err != nil {
			return fmt.Errorf("cannot copy %s: %w", document.Quote(h.Name), err)
		}
	}
}

func (d download) extractEntry(h *tar.Header, content io.Reader) error {
	name, err := d.localName(h.Name)
	if err != nil {
		return err
	}

	// Without setuid and file capabilities, because the copy belongs to this user.
	mode := fs.FileMode(h.Mode).Perm()

	switch {
	case h.Typeflag == tar.TypeDir:
		return d.inParent(name, func(dir *os.Root, base string) error { return makeDirectory(dir, base, mode) })
	case h.Typeflag == tar.TypeReg, h.Typeflag == tar.TypeGNUSparse:
		return d.writeFile(name, mode, h.ModTime, content)
	case name == d.to.rest:
		return errors.New("it is a symlink or a special file: name a regular file or a directory")
	case h.Typeflag == tar.TypeLink:
		return d.copyLinked(name, h)
	default:
		d.skip(h)
		return nil
	}
}

func (d download) skip(h *tar.Header) {
	d.warn(document.Quote(h.Name) + " was not copied, because it is a symlink or a special file")
}

// localName returns the path of an entry, relative to the base of the destination.
func (d download) localName(entry string) (string, error) {
	source := path.Join("/", d.source)
	name := path.Join("/", entry)

	if slices.Contains(strings.Split(entry, "/"), "..") || !rootfs.Within(name, source) {
		return "", fmt.Errorf("the jail has sent %s, which was not asked for", document.Quote(entry))
	}

	return path.Join(d.to.rest, strings.TrimPrefix(name, source)), nil
}

// inParent opens the directory that contains a local path, and passes it to use with the last element of the path.
func (d download) inParent(name string, use func(dir *os.Root, base string) error) error {
	dir, err := os.OpenRoot(d.to.base)

	for element := range strings.SplitSeq(path.Dir(name), "/") {
		if err != nil {
			return err
		}

		parent := dir
		dir, err = openDirectory(parent, element)
		_ = parent.Close() // only a handle
	}

	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // only a handle

	return use(dir, path.Base(name))
}

// openDirectory refuses a symlink, which [os.Root] would follow to any other place below the parent.
func openDirectory(parent *os.Root, name string) (*os.Root, error) {
	dir, err := parent.OpenRoot(name)
	if err != nil {
		return nil, err
	}

	opened, openedErr := dir.Stat(".")
	entry, entryErr := parent.Lstat(name)

	if openedErr != nil || entryErr != nil || !os.SameFile(opened, entry) {
		_ = dir.Close() // only a handle

		return nil, fmt.Errorf("%s is a symlink: remove it, or choose another destination", document.Quote(dir.Name()))
	}

	return dir, nil
}

// makeDirectory leaves an existing directory as it is. A new one is writable for its owner, who has yet to fill it.
func makeDirectory(parent *os.Root, name string, mode fs.FileMode) error {
	err := parent.Mkdir(name, 0o700)

	isNew := err == nil
	if !isNew && !errors.Is(err, fs.ErrExist) {
		return err
	}

	dir, err := openDirectory(parent, name)
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // only a handle

	if !isNew {
		return nil
	}

	return dir.Chmod(".", mode|0o700)
}

// writeFile replaces an existing file or symlink, and never writes into it.
func (d download) writeFile(name string, mode fs.FileMode, modified time.Time, content io.Reader) error {
	return d.inParent(name, func(dir *os.Root, base string) error {
		if info, err := dir.Lstat(base); err == nil && !info.IsDir() {
			_ = dir.Remove(base) // the next step fails if it is still there
		}

		file, err := dir.OpenFile(base, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}

		_, err = io.Copy(file, content)
		if err := errors.Join(err, file.Chmod(mode), file.Close()); err != nil {
			return err
		}

		return dir.Chtimes(base, modified, modified)
	})
}

// copyLinked turns a hard link into a copy of the file that came earlier in the archive.
func (d download) copyLinked(name string, h *tar.Header) error {
	earlier, err := d.localName(h.Linkname)
	if err != nil {
		return err
	}

	return d.inParent(earlier, func(dir *os.Root, base string) error {
		info, err := dir.Lstat(base)
		if err != nil || !info.Mode().IsRegular() {
			d.skip(h)
			return nil
		}

		file, err := dir.Open(base)
		if err != nil {
			return err
		}
		defer file.Close() //nolint:errcheck // read-only

		return d.writeFile(name, info.Mode().Perm(), info.ModTime(), file)
	})
}
