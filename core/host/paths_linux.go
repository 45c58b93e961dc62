package host

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// Paths returns all paths under which a directory is visible on this machine, without symlinks. There are several if
// the directory, or a directory above it, is also mounted elsewhere.
func (v *View) Paths(name string) ([]string, error) {
	p, err := v.walk(name+"/", walkOptions{follow: true})
	if err != nil {
		return nil, fmt.Errorf("resolve %s: %w", name, err)
	}
	defer p.close()

	paths, err := v.paths(p)
	if err != nil {
		return nil, fmt.Errorf("find out where else %s is mounted: %w", name, err)
	}

	return paths, nil
}

func (v *View) paths(e *dirEntry) (paths []string, err error) {
	data, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}

	mounts := string(data)
	top := v.top().fd
	dir := e.dir.fd
	listed, _ := origin(mounts, top)

	if listed == "" && mountOf(top) == mountOf(dir) {
		return []string{e.path}, nil // in a chroot whose "/" is no mount point
	}
	if listed == "" {
		return nil, errors.New("the mount of / is not in /proc/self/mountinfo")
	}

	dev, root := origin(mounts, dir)
	for line := range strings.Lines(mounts) {
		mount, ok := parseMount(line)
		if !ok || mount.device != dev {
			continue
		}

		rest, shown := below(root, mount.root)
		path, inside := below(strings.TrimSuffix(mount.point, "/")+rest, pathOf(top))
		if !shown || !inside {
			continue
		}

		path = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace(path)
		at, err := v.Place(path + "/")
		if err == nil && at.Directory.id == e.dir.id && !slices.Contains(paths, path) {
			paths = append(paths, path) // no other mount hides this path
		}
	}

	if !slices.Contains(paths, e.path) {
		return nil, errors.New("the path's mount is not in /proc/self/mountinfo")
	}

	return paths, nil
}

// origin returns the device of an open directory, and the directory's path within that file system. Both are in the
// notation of mountinfo. The device is empty if the given mountinfo text does not list the directory's mount.
func origin(mounts string, fd int) (dev, root string) {
	id := strconv.FormatUint(mountOf(fd), 10)
	for line := range strings.Lines(mounts) {
		mount, ok := parseMount(line)
		if !ok || mount.id != id {
			continue
		}

		if rest, ok := below(pathOf(fd), mount.point); ok {
			return mount.device, strings.TrimSuffix(mount.root, "/") + rest
		}
	}

	return "", ""
}

// pathOf returns the path of an open directory as this process sees it, escaped as in mountinfo and without a trailing
// slash.
func pathOf(fd int) string {
	path, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", fd))
	if err != nil {
		return "(unknown)" // is not a prefix of any path
	}

	return strings.TrimSuffix(escaped(path), "/")
}

// below returns the rest of a path after the given directory. The second result is false unless the path is that
// directory or lies within it.
func below(path, dir string) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(path, strings.TrimSuffix(dir, "/"))
	return rest, ok && (rest == "" || rest[0] == '/')
}
