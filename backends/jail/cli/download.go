package cli

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// A download extracts an archive of one file or directory, which tar has created inside a jail. A hostile jail can
// supply its own tar, so nothing in the archive is trusted.
//
// A download creates only directories and regular files, and follows no symlink. Otherwise a symlink from a jail could
// redirect a later download, or any other program that root runs, to a file of the host.
type download struct {
	source string    // the required name of the archive's top-level entry
	to     localPath // the local path to which source is extracted
	warn   func(text string)

	keepsOwners bool // the copies get the owners and modes of the archive, which needs root

	written map[string]fs.FileInfo // the regular files written so far, by their path relative to to.base
}

// newDownload prepares a download, and chooses the destination as cp does. If the destination is an existing directory,
// the source is created inside it under its own name. The last argument is the destination as the user wrote it.
func newDownload(source string, isDir bool, to localPath, given string) (download, error) {
	info, err := os.Lstat(path.Join(to.base, to.rest))

	switch {
	case err == nil && info.IsDir():
		to.rest = path.Join(to.rest, source)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return download{}, err
	case err == nil && !info.Mode().IsRegular():
		return download{}, fmt.Errorf("%s is neither a directory nor a regular file: choose another destination", given)
	case err == nil && isDir:
		return download{}, fmt.Errorf("cannot copy a directory to the file %s: choose another destination", given)
	case !isDir && (strings.HasSuffix(given, "/") || strings.HasSuffix(given, "/.")):
		return download{}, fmt.Errorf("there is no directory %s: create it", given)
	}

	return download{source: source, to: to, written: map[string]fs.FileInfo{}}, nil
}

// extract extracts all entries of an archive, and then reads any remaining input.
func (d download) extract(packed io.Reader) error {
	for in := tar.NewReader(packed); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, packed) // a failure of tar in the jail arrives as a read error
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

	switch {
	case h.Typeflag == tar.TypeDir:
		return d.to.inParent(name, func(dir *os.Root, base string) error { return d.makeDirectory(dir, base, h) })
	case h.Typeflag == tar.TypeReg, h.Typeflag == tar.TypeGNUSparse:
		return d.writeFile(name, h, content)
	case name == d.to.rest:
		return errors.New("the source is a symlink or a special file: name a regular file or a directory")
	case h.Typeflag == tar.TypeLink:
		return d.copyLinked(name, h)
	default:
		d.skip(h)
		return nil
	}
}

// setAccess sets the owner and the mode of a new file or directory. A jail can never make a program setuid or setgid,
// or give it capabilities.
func (d download) setAccess(file *os.File, h *tar.Header) error {
	mode := fs.FileMode(h.Mode).Perm()
	isDir := h.Typeflag == tar.TypeDir

	switch {
	case d.keepsOwners && isDir:
		mode |= h.FileInfo().Mode() & (fs.ModeSetgid | fs.ModeSticky)
	case d.keepsOwners:
	case isDir:
		return file.Chmod(mode&^0o022 | 0o700) // the download still has to fill it
	default:
		return file.Chmod(mode &^ 0o022) // the jail must not make a file of the local user writable for others
	}

	// Some file systems have no owners, and the content matters more.
	if err := file.Chown(h.Uid, h.Gid); err != nil {
		d.warn(fmt.Sprintf("%s belongs to you, and not to %d:%d: %v", document.Quote(h.Name), h.Uid, h.Gid, errors.Unwrap(err)))

		mode &^= 0o022
	}

	return file.Chmod(mode)
}

func (d download) skip(h *tar.Header) {
	d.warn(document.Quote(h.Name) + " was not copied, because it is a symlink or a special file")
}

// localName returns the local path for an archive entry, relative to the base of the destination. It refuses an entry
// outside the requested source.
func (d download) localName(entry string) (string, error) {
	source := path.Join("/", d.source)
	name := path.Join("/", entry)

	if slices.Contains(strings.Split(entry, "/"), "..") || !rootfs.Within(name, source) {
		return "", fmt.Errorf("the jail sent %s, which is outside the requested path", document.Quote(entry))
	}

	return path.Join(d.to.rest, strings.TrimPrefix(name, source)), nil
}

// makeDirectory creates a directory, and leaves an existing directory unchanged.
func (d download) makeDirectory(parent *os.Root, name string, h *tar.Header) error {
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

	file, err := dir.Open(".")
	if err != nil {
		return err
	}

	return errors.Join(d.setAccess(file, h), file.Close())
}

// writeFile creates a regular file. It removes an existing file or symlink first, and never writes into or through it.
func (d download) writeFile(name string, h *tar.Header, content io.Reader) error {
	return d.to.inParent(name, func(dir *os.Root, base string) error {
		if info, err := dir.Lstat(base); err == nil && !info.IsDir() {
			_ = dir.Remove(base) // if this fails, the exclusive open below reports an error
		}

		file, err := dir.OpenFile(base, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}

		_, err = io.Copy(file, content)
		err = errors.Join(err, d.setAccess(file, h))

		info, statErr := file.Stat()
		if err := errors.Join(err, statErr, file.Close()); err != nil {
			return err
		}

		d.written[name] = info

		return dir.Chtimes(base, h.ModTime, h.ModTime)
	})
}

// copyLinked extracts a hard link as a copy of the linked file. That file must have been written earlier by this same
// download. Otherwise a jail could use a link to have a file of the host, such as the project's .env, copied into a
// directory that the jail mounts.
func (d download) copyLinked(name string, h *tar.Header) error {
	earlier, err := d.localName(h.Linkname)
	if err != nil {
		return err
	}

	info, wasWritten := d.written[earlier]
	if !wasWritten {
		d.skip(h)
		return nil
	}

	return d.to.inParent(earlier, func(dir *os.Root, base string) error {
		file, err := openListed(dir, base, info)
		if err != nil {
			return err
		}
		defer file.Close() //nolint:errcheck // read-only

		linked := *h
		linked.Mode = int64(info.Mode().Perm())

		return d.writeFile(name, &linked, file)
	})
}
