package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"

	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/core/host"
)

// escapingLink returns a symlink on the way to a file that leads out of its own directory, or "". A jail may have
// planted it through a mount that the Compose file no longer has. Those at the top of the project are trusted,
// because whoever can write there can also change that file.
func escapingLink(file, project string) string {
	toProject := rootfs.Follow(project).Entries

	for _, entry := range rootfs.Follow(file).Entries {
		dir := path.Dir(entry)

		isTrusted := dir == "/" || dir == realPath(project) || slices.Contains(toProject, entry)
		if !isTrusted && !rootfs.Within(realPath(entry), dir) {
			return entry
		}
	}

	return ""
}

// clockTick is more than the time stamps of files lag behind the clock.
const clockTick = 20 * time.Millisecond

func fileClock() time.Time { return time.Now() } //nolint:forbidigo // it must be the clock of the kernel

// errUnsettled is wrapped by the error for a file that may not have been what it is now.
var errUnsettled = errors.New("was changed while it was read, perhaps by a service: stop that, or try again")

// checkSettled fails unless each file, and each step on the way to it, has been the same since the reading began.
// A file is checked and opened by name, so a jail could show the check a regular file, and the read a symlink. But no
// jail can hide the change time that this leaves.
func (r *reading) checkSettled(project string) error {
	trusted := rootfs.Follow(project).Entries

	for _, file := range r.files {
		if rootfs.Within(file, "/dev") || rootfs.Within(file, "/proc") {
			continue
		}

		// A directory comes last, and so vouches for the lookups in it.
		for _, entry := range slices.Backward(rootfs.Follow(file).Entries) {
			if slices.Contains(trusted, entry) {
				continue
			}

			if err := r.checkEntry(entry); err != nil {
				return err
			}
		}
	}

	return nil
}

func (r *reading) checkEntry(entry string) error {
	own, err := os.Lstat(entry)
	if err == nil && !r.hasChanged(own) {
		return nil
	}

	// A directory also changes with its other entries. To replace it, or to remove a file, changes the parent.
	parent, parentErr := os.Lstat(path.Dir(entry))
	hasSettledParent := parentErr != nil || !r.hasChanged(parent)

	switch {
	case hasSettledParent && (err != nil || own.IsDir()):
		return nil
	case err != nil:
		return fmt.Errorf("%s %w; if it always changes, create an empty %s", path.Dir(entry), errUnsettled, entry)
	default:
		return fmt.Errorf("%s %w", entry, errUnsettled)
	}
}

func (r *reading) hasChanged(info fs.FileInfo) bool {
	changed := host.ChangeTime(info)

	since := r.began.Add(-clockTick)
	if changed.Nanosecond() == 0 { // the file system may count whole seconds
		since = since.Truncate(time.Second)
	}

	return !changed.Before(since) && !changed.After(fileClock())
}
