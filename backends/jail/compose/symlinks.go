package compose

import (
	"os"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/jail/rootfs"
)

// maxSymlinks is how many filepath.EvalSymlinks follows.
const maxSymlinks = 255

// traversed returns the directory entries that are looked up for an absolute path, including those in the targets
// of symlinks. Only the last element of each can be a symlink.
func traversed(file string) (entries []string) {
	dir := "/"
	names := strings.Split(file, "/")

	for links := 0; len(names) > 0 && links <= maxSymlinks; {
		entry := path.Join(dir, names[0])
		entries = append(entries, entry)
		names = names[1:]

		target, err := os.Readlink(entry)
		if err != nil {
			dir = entry
			continue
		}

		if path.IsAbs(target) {
			dir = "/"
		}

		names = append(strings.Split(target, "/"), names...)
		links++
	}

	return entries
}

// escapingLink returns a symlink on the way to a file that leads out of its own directory, or "". A jail may have
// planted it through a mount that the Compose file no longer has. Those at the top of the project are trusted,
// because whoever can write there can also change that file.
func escapingLink(file, project string) string {
	toProject := traversed(project)

	for _, entry := range traversed(file) {
		dir := path.Dir(entry)

		isTrusted := dir == "/" || dir == realPath(project) || slices.Contains(toProject, entry)
		if !isTrusted && !rootfs.Within(realPath(entry), dir) {
			return entry
		}
	}

	return ""
}

// checkOutOfReach fails if a service could replace a file by a symlink between its check and its use. One that
// writes the whole project is trusted with its files.
func (c *converter) checkOutOfReach(key, file string) error {
	if c.isWritableByServices(realPath(c.project.WorkingDir)) {
		return nil
	}

	for _, entry := range traversed(file) {
		if dir := path.Dir(entry); c.isWritableByServices(dir) {
			return Finding{
				Key:  key,
				Text: "a service could replace " + file + " by a symlink: move it out of " + dir + ", or mount that read-only",
			}
		}
	}

	return nil
}
