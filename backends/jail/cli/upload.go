package cli

import (
	"archive/tar"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/go-archive"
)

// findSource resolves the local path of an upload. As with docker cp, a symlink at the end of the path is copied as a
// symlink, and DIR/. stands for the content of a directory.
func findSource(from string, resolve func(string) (localPath, error)) (localPath, archive.CopyInfo, error) {
	info, err := os.Lstat(from)
	if err != nil {
		return localPath{}, archive.CopyInfo{}, err
	}

	absolute, err := filepath.Abs(from)
	if err != nil {
		return localPath{}, archive.CopyInfo{}, err
	}

	source := archive.CopyInfo{Path: archive.PreserveTrailingDotOrSeparator(absolute, from), Exists: true, IsDir: info.IsDir()}

	var link string
	if info.Mode().Type() == fs.ModeSymlink {
		from, link = filepath.Split(from)
	}

	local, err := resolve(from)
	local.rest = filepath.Join(local.rest, link)

	return local, source, err
}

// pack writes a file or a directory to w as a tar archive, in which it gets the name from the top argument.
//
// The files may lie in a directory that a jail mounts, and that jail may replace them with symlinks at any moment. So
// pack follows no symlink, and checks each file after opening it. Otherwise the jail would receive files of the host.
func (p localPath) pack(w io.Writer, top string) error {
	out := tar.NewWriter(w)

	err := p.inParent(p.rest, func(dir *os.Root, base string) error { return packEntry(out, dir, base, top) })
	if err != nil {
		return err
	}

	return out.Close()
}

// packEntry writes one entry of a directory to the archive, under the given name. A subdirectory is written with its
// content.
func packEntry(out *tar.Writer, dir *os.Root, base, name string) error {
	info, err := dir.Lstat(base)
	if err != nil || info.Mode().Type() == fs.ModeSocket { // tar cannot store a socket
		return err
	}

	var target string

	if info.Mode().Type() == fs.ModeSymlink {
		target, err = dir.Readlink(base)
		if err != nil {
			return err
		}
	}

	header, err := tar.FileInfoHeader(info, target)
	if err != nil {
		return err
	}

	header.Name = name
	if info.IsDir() {
		header.Name += "/"
	}

	if err := out.WriteHeader(header); err != nil {
		return err
	}

	switch {
	case info.IsDir():
		return packDirectory(out, dir, base, name)
	case info.Mode().IsRegular():
		return packContent(out, dir, base, info)
	default:
		return nil
	}
}

func packDirectory(out *tar.Writer, parent *os.Root, base, name string) error {
	dir, err := openDirectory(parent, base)
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // only a handle

	entries, err := fs.ReadDir(dir.FS(), ".")
	if err != nil {
		return err
	}

	for _, entry := range entries {
		// Do not use path.Join, which would drop the "./" that archive.PrepareArchiveCopy looks for when it renames the
		// entries.
		if err := packEntry(out, dir, entry.Name(), name+"/"+entry.Name()); err != nil {
			return err
		}
	}

	return nil
}

// packContent copies the content of a regular file to the writer. It fails if the file no longer matches the given
// FileInfo.
func packContent(out io.Writer, dir *os.Root, base string, listed fs.FileInfo) error {
	file, err := openListed(dir, base, listed)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // read-only

	_, err = io.CopyN(out, file, listed.Size())

	return err
}
