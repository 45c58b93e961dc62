package freebsd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

type mounts struct{ *system }

// A mountEntry is a line of mount -p.
type mountEntry struct {
	storage.Mount

	fsType  string
	options string // separated by commas
}

func (m mounts) List(ctx context.Context) (list []storage.Mount, err error) {
	table, err := m.table(ctx)

	for i, one := range table {
		isHostPathOfJail := m.isHostPath(one.Source) && isWithin(one.Target, "/"+pool(m).top()+"/jails")
		if isHostPathOfJail && slices.ContainsFunc(table[i+1:], mountSource(one.Source).isAffectedBy) {
			one.Source = driver.Replaced
		}

		list = append(list, one.Mount)
	}

	return list, err
}

// isHostPath reports whether the source of a mount is a path outside Keel's datasets.
func (m mounts) isHostPath(source string) bool {
	return strings.HasPrefix(source, "/") && !isWithin(source, "/"+pool(m).top())
}

// table returns the host's mounts, in the order in which they were made.
func (m mounts) table(ctx context.Context) ([]mountEntry, error) {
	out, err := m.query(ctx, mountPath, "-p")
	if err != nil {
		return nil, fmt.Errorf("list mounts: %w", err)
	}

	return parseMounts(out)
}

// mountLine matches a line of fstab(5). mount -p does not escape spaces, so the target starts at
// the first absolute path after the source and ends before the last four fields.
var mountLine = regexp.MustCompile(`^(\S.*?)\s+(/.*?)\s+(\S+)\s+(\S+)\s+\d+\s+\d+\s*$`)

func parseMounts(out string) ([]mountEntry, error) {
	var list []mountEntry
	for line := range strings.Lines(out) {
		if strings.TrimSpace(line) == "" {
			continue
		}

		f := mountLine.FindStringSubmatch(line)
		if f == nil {
			return nil, fmt.Errorf("list mounts: mount -p prints %q", line)
		}

		mounted := storage.Mount{Source: unescape(f[1]), Target: unescape(f[2])}
		list = append(list, mountEntry{Mount: mounted, fsType: f[3], options: f[4]})
	}

	return list, nil
}

// unescape replaces octal escapes such as \040.
func unescape(s string) string {
	var b strings.Builder
	for len(s) > 0 {
		if s[0] == '\\' && len(s) >= 4 {
			if c, err := strconv.ParseUint(s[1:4], 8, 8); err == nil {
				b.WriteByte(byte(c))
				s = s[4:]
				continue
			}
		}

		b.WriteByte(s[0])
		s = s[1:]
	}

	return b.String()
}

func (m mounts) Place(root, path string) (string, error) {
	place := path
	err := m.inRoot(root, func(tree *host.Tree) (err error) {
		place, err = tree.Resolve(path)
		return err
	})
	if host.IsMissing(err) {
		return root + path, nil
	}

	return root + place, err
}

func (m mounts) Mount(ctx context.Context, source, root, path string, readOnly bool) error {
	if err := m.mount(ctx, source, root, path, readOnly); err != nil {
		return fmt.Errorf("mount %s at %s%s: %w", source, root, path, err)
	}
	return nil
}

func (m mounts) mount(ctx context.Context, source, root, path string, readOnly bool) error {
	active, err := m.listJails(ctx)
	if err != nil {
		return err
	}

	var busy error // determine this before following the path, which a running jail could change
	for name, c := range active {
		if c.root == root {
			busy = fmt.Errorf("jail %s exists, and could change the path during the mount: %w", name, driver.ErrBusy)
		}
	}

	isFile, sourceErr := m.prepareSource(ctx, source)

	// Prefer the error of checkSource, because a locked dataset explains why the path is missing.
	options, err := m.checkSource(ctx, mountSource(source), readOnly)
	if err := cmp.Or(err, sourceErr); err != nil {
		return err
	}

	if err := m.mountDataset(ctx, root); err != nil {
		return err
	}

	err = m.inRoot(root, func(tree *host.Tree) error {
		if isFile {
			return makeFileMountPoint(ctx, tree, path)
		}

		_, err := tree.Mkdir(path, 0o755)
		return err
	})
	if err != nil {
		return err
	}

	if err := m.nullfs(ctx, source, root, path, options, busy); err != nil || busy != nil {
		return err // with a jail, the mount is an old one, and was verified when the jail was created
	}

	target, err := m.Place(root, path)
	if err != nil {
		return err
	}

	return m.verify(ctx, storage.Mount{Source: source, Target: target})
}

// checkSource returns the nullfs options for mounting a host path. It returns an error if a jail would not see the same
// files there as the host.
func (m mounts) checkSource(ctx context.Context, source mountSource, readOnly bool) (options string, err error) {
	table, err := m.table(ctx)
	if err != nil {
		return "", err
	}

	if err := source.checkWhole(table); err != nil {
		return "", err
	}

	if m.isHostPath(string(source)) {
		if err := m.checkNoDatasetIsAway(ctx, source, table); err != nil {
			return "", err
		}
	}

	access := "rw"
	if readOnly {
		access = "ro"
	}

	return strings.Join(append(source.restrictions(table), access), ","), nil
}

// prepareSource makes the source of a volume ready for use. If the source is one of Keel's datasets, it mounts that
// dataset. For any other path, it checks that the path exists and that no part of it has been replaced by a symlink.
func (m mounts) prepareSource(ctx context.Context, source string) (isFile bool, err error) {
	if strings.HasPrefix(source, "/"+m.Pool+"/keel/") && !isWithin(source, "/"+pool(m).stateDataset()) {
		if err := m.mountDataset(ctx, source); err != nil {
			return false, err
		}

		return false, m.hideParent(source)
	}

	err = m.inRoot("/", func(tree *host.Tree) error {
		if links := tree.Symlinks(source); len(links) > 0 {
			return fmt.Errorf("%s is a symlink", links[0])
		}

		info, err := tree.Stat(source)
		if host.IsMissing(err) {
			return driver.ErrNotFound
		}

		isFile = err == nil && info.Mode().IsRegular()

		return err
	})

	return isFile, err
}

// checkTarget returns the host path at which source would be mounted, given the path inside a jail
// and the jail's root directory. there is true if source is already mounted at that target. It
// returns an error if the target is forbidden or is occupied by another mount.
func (m mounts) checkTarget(ctx context.Context, source, root, path string) (target string, there bool, err error) {
	target, err = m.Place(root, path)
	if err != nil {
		return "", false, err
	}

	if err := apijail.CheckMountPath(strings.TrimPrefix(target, root)); err != nil {
		return "", false, fmt.Errorf("the mount path leads to %s, which %w", strings.TrimPrefix(target, root), err)
	}

	list, err := m.List(ctx)
	if err != nil {
		return "", false, err
	}

	there, err = driver.CheckMount(list, source, root, target)

	return target, there, err
}

// nullfs mounts source at path inside a jail's root directory, with nullfs(4). The mount point must
// exist. It does nothing if source is already mounted there. Otherwise, if busy is not nil, it
// returns busy instead of mounting.
func (m mounts) nullfs(ctx context.Context, source, root, path, options string, busy error) error {
	target, there, err := m.checkTarget(ctx, source, root, path)
	if there || err != nil {
		return err
	}

	if busy != nil {
		return busy
	}

	_, err = m.do(ctx, mountPath, "-t", "nullfs", "-o", options, source, target)
	return err
}

// Unmount runs umount(8) only for a target that is in the mount table. umount follows symlinks, and a symlink in an
// image may lead to one of the host's file systems.
func (m mounts) Unmount(ctx context.Context, target string) error {
	list, err := m.List(ctx)
	listed := slices.ContainsFunc(list, func(one storage.Mount) bool { return one.Target == target })
	if err == nil && !listed {
		err = driver.ErrNotMounted
	}

	if err == nil {
		_, err = m.do(ctx, umountPath, target)
	}

	err = classify(
		err, driver.ErrNotMounted, "not a file system root directory", "not currently mounted",
		"No such file or directory",
	)

	err = classify(err, driver.ErrBusy, isBusy)
	if err != nil {
		return fmt.Errorf("unmount %s: %w", target, err)
	}

	return nil
}
