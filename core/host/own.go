package host

import (
	"errors"
	"io/fs"
	"slices"
	"strings"
)

// ownDirs lists the directories of Keel's own files on a machine. Directories within
// others are listed too, because each can be a mount.
func ownDirs() []string {
	return []string{runtimeDir, "/var/lib/keel", "/var/lib/keel/restart", "/var/lib/keel/node-agent"}
}

var errOwn = errors.New("is reserved for Keel's own files: choose another path")

// OwnPath reports whether a clean path names one of Keel's own files or directories. It
// cannot see symlinks and mounts that lead there; Put and Remove refuse those too.
func OwnPath(path string) bool {
	return slices.ContainsFunc(ownDirs(), func(dir string) bool {
		rest, isBelow := strings.CutPrefix(path, dir)
		return isBelow && (rest == "" || rest[0] == '/')
	})
}

// Own returns the same Tree with permission to write and remove Keel's own files.
// Closing t closes the result.
func (t *Tree) Own() *Tree {
	with := *t
	with.own = true
	return &with
}

// Foreign returns the same Tree without permission to change Keel's own files; see Own.
func (t *Tree) Foreign() *Tree {
	with := *t
	with.own = false

	return &with
}

// notOwn refuses a name that is one of Keel's own directories or is in one, whatever
// symlinks and mounts lead there. Hard links to Keel's files need no check: Put
// replaces a file with several hard links instead of writing to it.
func (w *walk) notOwn(name string, there fileID) error {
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
