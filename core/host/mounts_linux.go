package host

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// mountedNames caches the base names of the files and directories that are mounted in any mount namespace. Without the
// cache, Put would read the mounts of every process for each file, which takes longer than writing the file.
type mountedNames struct {
	names atomic.Pointer[map[string]bool]
}

func (m *mountedNames) forget() { m.names.Store(nil) }

// stale describes the bind mounts that still show the old content after the file name in d was
// replaced, or returns "" if there are none. For speed, it first consults a cached list of mounted
// names, so it can miss recent mounts.
func (m *mountedNames) stale(ctx context.Context, d directory, name string) string {
	names := m.names.Load()
	if names == nil {
		names = new(readMountedNames(ctx))
		m.names.Store(names)
	}

	if !(*names)[escaped(name)] {
		return ""
	}

	return staleBindMounts(ctx, d, name)
}

func readMountedNames(ctx context.Context) map[string]bool {
	names := map[string]bool{}

	for _, mounts := range namespaces(ctx) {
		for line := range strings.Lines(mounts) {
			if mount, ok := parseMount(line); ok {
				names[path.Base(strings.TrimSuffix(mount.root, "//deleted"))] = true
			}
		}
	}

	return names
}

// staleBindMounts describes the bind mounts that still show the previous file, after a rename has replaced the named
// file in a directory. For example, a container that mounts the single file still reads the old content. The function
// checks the mounts of all visible processes, and returns "" if it finds none.
func staleBindMounts(ctx context.Context, d directory, name string) string {
	self, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return ""
	}

	dev, root := origin(string(self), d.fd)
	if dev == "" {
		return ""
	}

	gone := root + "/" + escaped(name) + "//deleted" // the kernel's notation for a deleted file
	n := 0
	where := ""

	for pid, mounts := range namespaces(ctx) {
		for line := range strings.Lines(mounts) {
			mount, ok := parseMount(line)
			if ok && mount.device == dev && mount.root == gone {
				n++
				where = fmt.Sprintf("%s of process %s", mount.point, pid)
			}
		}
	}

	if n == 0 {
		return ""
	}

	return fmt.Sprintf("%d mount(s) of it, such as %s", n, where)
}

// A mountEntry holds the first fields of a line of mountinfo. Its paths are escaped as in that file.
type mountEntry struct {
	id     string
	device string // major:minor
	root   string // the path within the file system that is mounted
	point  string // the mount point
}

func parseMount(line string) (mount mountEntry, ok bool) {
	fields := strings.Fields(line)
	if len(fields) < 5 {
		return mountEntry{}, false
	}

	return mountEntry{id: fields[0], device: fields[2], root: fields[3], point: fields[4]}, true
}

// escaped returns a path as mountinfo writes it.
func escaped(path string) string {
	return strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace(path)
}

// namespaces yields the mountinfo text of each mount namespace once, with the PID of one process in that namespace.
func namespaces(ctx context.Context) func(yield func(pid, mounts string) bool) {
	return func(yield func(pid, mounts string) bool) {
		proc, err := os.Open("/proc")
		if err != nil {
			return
		}
		defer proc.Close() //nolint:errcheck // only read

		names, _ := proc.Readdirnames(-1)
		seen := map[string]bool{}
		for _, pid := range names {
			if _, err := strconv.Atoi(pid); err != nil || ctx.Err() != nil {
				continue
			}

			ns, err := os.Readlink("/proc/" + pid + "/ns/mnt")
			if err != nil || seen[ns] {
				continue
			}

			mounts, err := os.ReadFile("/proc/" + pid + "/mountinfo")
			if err != nil {
				continue // the process has exited
			}

			seen[ns] = true

			if !yield(pid, string(mounts)) {
				return
			}
		}
	}
}

// ModelessFS returns the type of the file's file system, such as "vfat", if that type may ignore modes and owners. On
// such a file system, chmod and chown can succeed without effect. For any other, ModelessFS returns "".
func (i Info) ModelessFS() string {
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return ""
	}

	device := fmt.Sprintf("%d:%d", unix.Major(i.id.dev), unix.Minor(i.id.dev))
	for line := range strings.Lines(string(mounts)) {
		place, system, _ := strings.Cut(line, " - ")
		if fields := strings.Fields(place); len(fields) < 3 || fields[2] != device {
			continue
		}

		kind, _, _ := strings.Cut(system, " ")
		loose := []string{"vfat", "msdos", "exfat", "ntfs", "fuse", "9p", "cifs", "smb", "vboxsf"}
		if slices.ContainsFunc(loose, func(prefix string) bool { return strings.HasPrefix(kind, prefix) }) {
			return kind
		}

		return ""
	}

	return ""
}
