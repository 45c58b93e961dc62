package restic

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/tlspu/keel/api/jailapi"
)

// A node is a file or a directory of a backup, as restic ls prints it.
type node struct {
	Path     string      `json:"path"` // begins with a slash; bytes that are not UTF-8 have become U+FFFD
	Type     string      `json:"type"`
	Size     int64       `json:"size"`
	UID      int         `json:"uid"`
	GID      int         `json:"gid"`
	Mode     fs.FileMode `json:"mode"`
	Modified time.Time   `json:"mtime"`
}

func (n node) isDir() bool { return n.Type == "dir" }

// header returns the tar header of a directory or a regular file.
func (n node) header() *tar.Header {
	const (
		setgid = 0o2000
		sticky = 0o1000
	)

	h := &tar.Header{Name: strings.TrimPrefix(n.Path, "/"), Uid: n.UID, Gid: n.GID, Mode: int64(n.Mode.Perm()), ModTime: n.Modified}
	if !n.isDir() {
		h.Size = n.Size
		return h
	}

	h.Typeflag = tar.TypeDir

	if n.Mode&fs.ModeSetgid != 0 {
		h.Mode |= setgid
	}

	if n.Mode&fs.ModeSticky != 0 {
		h.Mode |= sticky
	}

	return h
}

// walk calls visit for each node of a backup, and for a directory before its content. If paths are given, it only
// visits those and their children.
func (r Repository) walk(ctx context.Context, b Backup, visit func(node), paths ...string) error {
	args := append([]string{"ls", "--json", "--no-lock", b.ID}, paths...)

	return r.read(ctx, args, func(listing io.Reader) error {
		lines := bufio.NewScanner(listing)

		for lines.Scan() {
			var n node
			if json.Unmarshal(bytes.TrimSpace(lines.Bytes()), &n) != nil {
				return &failure{message: "the list of files is not JSON"}
			}

			if n.Path != "" { // the first line describes the backup
				visit(n)
			}
		}

		return lines.Err()
	})
}

// Extract writes one file or directory of a backup as a tar archive. The path must be clean, and begin with a slash,
// which stands for the volume's top directory. The entries are named by their paths in the volume. After an error, the
// archive is empty or incomplete.
func (r Repository) Extract(ctx context.Context, b Backup, path string, to io.Writer) error {
	var found node

	find := func(n node) {
		if n.Path == path {
			found = n
		}
	}

	if err := r.walk(ctx, b, find, path); err != nil {
		return err
	}

	dump := func(to io.Writer) error { return r.stream(ctx, workDir{}, to, "dump", "--no-lock", b.ID, path) }

	archive := tar.NewWriter(to)

	switch {
	case found.isDir():
		// restic's archive has no entry for the directory itself.
		if err := archive.WriteHeader(found.header()); err != nil {
			return err
		}

		return dump(to)
	case found.Type == "" && b.Dump:
		return jailapi.NotFound.Errorf("backup %s is a dump, whose only file is %s", b.ShortID(), dumpFile)
	case found.Type == "":
		return jailapi.NotFound.Errorf("backup %s has no %.200q: give the path within the volume, or name an earlier backup",
			b.ShortID(), path)
	case found.Type != "file":
		return jailapi.Invalid.Errorf("%.200q is a symlink or a special file: name a regular file or a directory", path)
	}

	// restic 0.14 records no size for a file from standard input.
	if b.Dump {
		counted := &countingWriter{to: io.Discard}
		if err := dump(counted); err != nil {
			return err
		}

		found.Size = counted.bytes
		found.Mode = 0o600
	}

	if err := archive.WriteHeader(found.header()); err != nil {
		return err
	}

	if err := dump(archive); err != nil {
		return err
	}

	return archive.Close()
}
