package memory

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
)

type mounts struct{ m *Simulator }

func (ms mounts) List(ctx context.Context) (list []storage.Mount, err error) {
	err = ms.m.read(ctx, "list mounts", func(s *state) error {
		list = slices.Clone(s.Mounts)
		for i := range list {
			list[i].Source = ms.m.realPath(list[i].Source)
		}

		return nil
	})

	return list, err
}

// Place only joins the paths, because simulated roots are empty and so contain no symlinks.
func (ms mounts) Place(root, path string) (string, error) { return root + path, nil }

func (ms mounts) Mount(ctx context.Context, source, root, path string, _ bool) error {
	source = ms.m.storedPath(source)
	target := root + path

	return ms.m.change(ctx, "mount", target, func(s *state) error {
		for _, there := range s.Mounts {
			switch {
			case there.Target != target:
			case there.Source == source:
				return nil
			default:
				return driver.ErrExists
			}
		}

		for _, dir := range []string{source, root} {
			if _, ok := s.at(dir); !ok && !isHostDirectory(dir) {
				return driver.ErrNotFound
			}
		}

		for _, c := range s.Jails {
			if c.Root == root {
				return driver.ErrBusy
			}
		}

		s.Mounts = append(s.Mounts, storage.Mount{Source: source, Target: target})
		return nil
	})
}

func (ms mounts) Unmount(ctx context.Context, target string) error {
	return ms.m.change(ctx, "unmount", target, func(s *state) error {
		i := slices.IndexFunc(s.Mounts, func(m storage.Mount) bool { return m.Target == target })
		switch {
		case i < 0:
			return driver.ErrNotMounted
		case s.mountedBelow(target):
			return driver.ErrBusy
		}

		s.Mounts = slices.Delete(s.Mounts, i, i+1)
		return nil
	})
}

// mountedBelow reports whether something is mounted inside path.
func (s *state) mountedBelow(path string) bool {
	return slices.ContainsFunc(s.Mounts, func(m storage.Mount) bool {
		return strings.HasPrefix(m.Target, path+"/")
	})
}

func isHostDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}
