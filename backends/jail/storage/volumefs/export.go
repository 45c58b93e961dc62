package volumefs

import (
	"archive/tar"
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	paxXattr   = "SCHILY.xattr."
	userXattrs = "user."
)

// isPortable reports whether an extended attribute belongs in an archive. ACLs, file capabilities and user attributes
// do. The other attributes control overlayfs or a security module, and only make sense on one host.
func isPortable(xattr string) bool {
	isACL := xattr == "system.posix_acl_access" || xattr == "system.posix_acl_default"

	return isACL || xattr == "security.capability" || strings.HasPrefix(xattr, userXattrs)
}

// escapeXattr escapes the name of an attribute for use in the key of a PAX record, as GNU tar does.
func escapeXattr(name string) string {
	return strings.NewReplacer("%", "%25", "=", "%3D").Replace(name)
}

func unescapeXattr(key string) string {
	return strings.NewReplacer("%25", "%", "%3D", "=").Replace(key)
}

// Export writes a directory as a tar archive with numeric owners. Nothing may change the directory
// meanwhile. Sockets and device nodes are left out, and holes are written as zeros. After an error, the
// archive lacks its end marker, so Import refuses it.
func Export(ctx context.Context, dir string, to io.Writer) error {
	e := &exporter{dir: dir, archive: tar.NewWriter(to), links: map[fileID]string{}}

	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		if entry.Type()&(fs.ModeSocket|fs.ModeDevice) != 0 {
			return nil
		}

		if err := ctx.Err(); err != nil {
			return err
		}

		return e.add(path)
	})
	if err != nil {
		return err
	}

	return e.archive.Close()
}

type exporter struct {
	dir     string
	archive *tar.Writer
	links   map[fileID]string // the first name of each file with hard links
	memory  int               // upper bound of the memory that Import needs for the directories
}

// numericOwners keeps archive/tar from looking up the host's names for the accounts of a jail.
type numericOwners struct{ fs.FileInfo }

func (numericOwners) Uname() (string, error) { return "", nil }

func (numericOwners) Gname() (string, error) { return "", nil }

func (e *exporter) add(path string) error {
	header, err := e.describe(path)
	if err != nil {
		return err
	}

	if err := e.checkImportable(header); err != nil {
		return err
	}

	if err := e.archive.WriteHeader(header); err != nil {
		return err
	}

	if header.Typeflag != tar.TypeReg {
		return nil
	}

	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // read-only

	_, err = io.Copy(e.archive, file)

	return err
}

func (e *exporter) checkImportable(header *tar.Header) error {
	const addedRecords = 64 // bytes for records that tar may add, such as the time and the owner

	if header.Typeflag == tar.TypeDir {
		e.memory += directoryMemory + 2*len(header.Name) + addedRecords + recordsSize(header)
	}

	if e.memory > maxDirectoryMemory {
		return ErrOverLimit.Withf("the volume has too many directories to be imported again: make a backup instead")
	}

	return nil
}

func (e *exporter) describe(path string) (*tar.Header, error) {
	info, err := os.Lstat(path)
	if err != nil {
		return nil, err
	}

	target := ""
	if info.Mode().Type() == fs.ModeSymlink {
		target, err = os.Readlink(path)
		if err != nil {
			return nil, err
		}
	}

	header, err := tar.FileInfoHeader(numericOwners{info}, target)
	if err != nil {
		return nil, err
	}

	header.Format = tar.FormatPAX
	header.Name = "." + strings.TrimPrefix(path, e.dir)
	header.AccessTime = time.Time{}
	header.ChangeTime = time.Time{}

	id, linked := identify(info)

	switch {
	case info.IsDir():
		header.Name += "/"
	case e.links[id] != "":
		header.Typeflag = tar.TypeLink
		header.Linkname = e.links[id]
		header.Size = 0
	case linked:
		e.links[id] = header.Name
	}

	if header.Typeflag == tar.TypeReg || header.Typeflag == tar.TypeDir {
		header.PAXRecords, err = xattrRecords(path)
	}

	return header, err
}

func xattrRecords(path string) (map[string]string, error) {
	names, err := listXattrs(path)
	if err != nil {
		return nil, &fs.PathError{Op: "list the extended attributes of", Path: path, Err: err}
	}

	return portableRecords(path, names, func(name string) ([]byte, error) { return getXattr(path, name) })
}

func portableRecords(path string, names []string, get func(name string) ([]byte, error)) (map[string]string, error) {
	records := map[string]string{}
	for _, name := range names {
		if !isPortable(name) {
			continue
		}

		value, err := get(name)
		if err != nil {
			return nil, &fs.PathError{Op: "read an extended attribute of", Path: path, Err: err}
		}

		records[paxXattr+escapeXattr(name)] = string(value)
	}

	return records, nil
}
