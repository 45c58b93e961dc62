package host

import (
	"errors"
	"io/fs"
	"slices"
	"strings"
)

// ownDirs lists the directories that hold Keel's own files on a machine. Some subdirectories are listed separately,
// because each can be a mount of its own.
func ownDirs() []string {
	return []string{runtimeDir, "/var/lib/keel", "/var/lib/keel/restart", "/var/lib/keel/node-agent"}
}

var errOwn = errors.New("the path is reserved for Keel's own files: choose another path")

// OwnPath reports whether a clean path names one of Keel's own files or directories. It only compares text, so it
// misses symlinks and mounts that lead there. Put and Remove detect and refuse those too.
func OwnPath(path string) bool {
	return slices.ContainsFunc(ownDirs(), func(dir string) bool {
		rest, isBelow := strings.CutPrefix(path, dir)
		return isBelow && (rest == "" || rest[0] == '/')
	})
}

// Own returns a copy of t that may write and remove Keel's own files. Closing t also closes the copy.
func (t *Tree) Own() *Tree {
	with := *t
	with.own = true
	return &with
}

// Foreign returns a copy of t that may not change Keel's own files. It is the opposite of Own.
func (t *Tree) Foreign() *Tree {
	with := *t
	with.own = false

	return &with
}

// notOwn protects Keel's state directories, such as /var/lib/keel. It returns errOwn if name, in
// the current directory, is one of them or lies within one, even by way of a symlink or mount.
// there identifies the existing file at name, and is zero if there is none.
func (w *walk) notOwn(name string, there fileID) error {
	// Hard links to Keel's files need no check, because Put replaces a file with several hard links
	// instead of writing to it.
	if OwnPath(w.join(name)) {
		return errOwn
	}

	for _, dir := range ownDirs() {
		own, err := w.view.walk(dir, walkOptions{follow: true})
		if IsMissing(err) || errors.Is(err, fs.ErrPermission) { // a directory that this user cannot enter is not Keel's
			continue
		}
		if err != nil {
			return err
		}

		id := own.info.id
		own.close()

		if !own.there {
			continue
		}

		if w.at.id == id || slices.Contains(w.above, id) || there == id {
			return errOwn
		}
	}

	return nil
}
