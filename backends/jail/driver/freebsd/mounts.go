package freebsd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
)

type mounts struct{ *system }

func (m mounts) List(ctx context.Context) ([]driver.Mounted, error) {
	out, err := m.query(ctx, mountPath, "-p")
	if err != nil {
		return nil, fmt.Errorf("list mounts: %w", err)
	}
	return parseMounts(out)
}

// parseMounts parses lines as of fstab(5). Their fields are separated by any number of
// tabs and spaces; a space in a path is \040.
func parseMounts(out string) ([]driver.Mounted, error) {
	var list []driver.Mounted
	for line := range strings.Lines(out) {
		f := strings.Fields(line)
		if len(f) == 0 {
			continue
		}
		if len(f) < 4 {
			return nil, fmt.Errorf("list mounts: mount -p prints %q", line)
		}
		list = append(list, driver.Mounted{Source: unescape(f[0]), Target: unescape(f[1])})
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

func (m mounts) Mount(ctx context.Context, source, root, path string) error {
	if err := m.mount(ctx, source, root, path); err != nil {
		return fmt.Errorf("mount %s at %s%s: %w", source, root, path, err)
	}
	return nil
}

func (m mounts) mount(ctx context.Context, source, root, path string) error {
	cells, err := m.listJails(ctx)
	if err != nil {
		return err
	}
	var busy error // found out before the path is followed
	for name, c := range cells {
		if c.root == root {
			busy = fmt.Errorf("jail %s could change the path: %w", name, driver.ErrBusy)
		}
	}
	for _, path := range []string{source, root} {
		if err := m.mountDataset(ctx, path); err != nil {
			return err
		}
	}
	if err := m.inRoot(root, func(tree *host.Tree) error { _, err := tree.Mkdir(path, 0o755); return err }); err != nil {
		return err
	}
	target, err := m.Place(root, path)
	if err != nil {
		return err
	}
	if err := apijail.CheckMountPath(strings.TrimPrefix(target, root)); err != nil {
		return fmt.Errorf("leads to %s, which %w", strings.TrimPrefix(target, root), err)
	}
	list, err := m.List(ctx)
	if err != nil {
		return err
	}
	if there, err := fits(list, source, root, target); there || err != nil {
		return err
	}
	if busy != nil {
		return busy
	}
	_, err = m.do(ctx, mountPath, "-t", "nullfs", source, target)
	return err
}

// fits reports whether source is mounted at target, or why it cannot be. The processes of
// other jails could change a path in a volume that they share.
func fits(list []driver.Mounted, source, root, target string) (there bool, err error) {
	top := ""
	for _, one := range list {
		if one.Target == target {
			top = one.Source
		}
	}
	switch top {
	case source:
		return true, nil
	case "":
	default:
		return false, fmt.Errorf("%s is mounted there: %w", top, driver.ErrExists)
	}
	for _, one := range list {
		switch {
		case strings.HasPrefix(one.Target, target+"/"):
			return false, fmt.Errorf("%s is mounted in it, at %s: %w", one.Source, one.Target, driver.ErrExists)
		case strings.HasPrefix(target, one.Target+"/") && strings.HasPrefix(one.Target, root+"/"):
			for _, other := range list {
				if other.Source == one.Source && other.Target != one.Target {
					return false, fmt.Errorf("it lies in a shared volume, and %s is mounted at %s too: mount it elsewhere", other.Source, other.Target)
				}
			}
		}
	}
	return false, nil
}

// Unmount only unmounts what is listed: umount(8) follows symlinks, and those of an image may
// lead to a file system of the host.
func (m mounts) Unmount(ctx context.Context, target string) error {
	list, err := m.List(ctx)
	if err == nil && !slices.ContainsFunc(list, func(one driver.Mounted) bool { return one.Target == target }) {
		err = driver.ErrNotMounted
	}
	if err == nil {
		_, err = m.do(ctx, umountPath, target)
	}
	err = classify(err, driver.ErrNotMounted, "not a file system root directory", "not currently mounted", "No such file or directory")
	if err = classify(err, driver.ErrBusy, isBusy); err != nil {
		return fmt.Errorf("unmount %s: %w", target, err)
	}
	return nil
}

// unmountDev unmounts the /dev of a removed jail, which jail(8) leaves mounted.
func (m *system) unmountDev(ctx context.Context, root string) error {
	err := mounts{m}.Unmount(ctx, root+"/dev")
	if errors.Is(err, driver.ErrNotMounted) {
		return nil
	}
	return err
}
