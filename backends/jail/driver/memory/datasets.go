package memory

import (
	"context"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
)

type datasets struct{ m *Simulator }

func (d datasets) List(ctx context.Context) (list map[string]driver.Dataset, err error) {
	err = d.m.read(ctx, "list datasets", func(s *state) error {
		list = make(map[string]driver.Dataset, len(s.Datasets))
		for name, set := range s.Datasets {
			list[name] = driver.Dataset{Quota: set.Quota, Origin: set.Origin}
		}

		return nil
	})

	return list, err
}

func (d datasets) Free(ctx context.Context) (free int64, err error) {
	err = d.m.read(ctx, "get free space", func(s *state) error {
		free = s.Space
		return nil
	})

	return free, err
}

func (d datasets) Used(ctx context.Context) (int64, error) {
	free, err := d.Free(ctx)

	return max(0, diskSize-free), err
}

func (d datasets) Path(name string) string { return d.m.realPath("/" + name) }

func (d datasets) Mount(ctx context.Context, name string) error {
	return d.m.read(ctx, "mount dataset", func(s *state) error {
		if _, ok := s.Datasets[name]; !ok {
			return driver.ErrNotFound
		}

		return nil
	})
}

func (d datasets) Clone(ctx context.Context, image, target string, quota int64) error {
	return d.m.change(ctx, "clone", target, func(s *state) error {
		if _, ok := s.Datasets[image]; !ok {
			return driver.ErrNotFound
		}
		if _, ok := s.Datasets[target]; ok {
			return driver.ErrExists
		}

		s.add(target, quota, image)
		return nil
	})
}

func (d datasets) CanDestroy(ctx context.Context, name string) error {
	return d.m.do(ctx, "check dataset", name, func(*state) error { return nil })
}

// Create calls fill only for a new volume, because the other simulated datasets have no files.
func (d datasets) Create(ctx context.Context, name string, quota int64, fill func(string) error) error {
	if !isVolume(name) || d.m.Serial(name) != 0 {
		fill = nil
	}

	return d.m.stage(fill, func(dir string) error {
		return d.m.changeFiles(ctx, "create dataset", name, func(s *state) error {
			if s.Datasets[name] != nil {
				return nil
			}

			serial, err := d.m.adopt(dir)
			if err == nil {
				s.Datasets[name] = &dataset{Serial: serial, Quota: quota}
			}

			return err
		})
	})
}

func (d datasets) SetQuota(ctx context.Context, name string, quota int64) error {
	return d.m.change(ctx, "set quota", name, func(s *state) error {
		set, ok := s.Datasets[name]
		if !ok {
			return driver.ErrNotFound
		}

		set.Quota = quota
		return nil
	})
}

func (d datasets) Destroy(ctx context.Context, name string) error {
	return d.m.changeFiles(ctx, "destroy dataset", name, func(s *state) error {
		set, ok := s.Datasets[name]
		switch {
		case !ok:
			return driver.ErrNotFound
		case d.m.now().Before(set.DyingUntil):
			return driver.ErrHeld
		case set.Busy || s.used("/"+name):
			return driver.ErrBusy
		}

		delete(s.Datasets, name)
		return nil
	})
}

// add adds a dataset with the next serial number.
func (s *state) add(name string, quota int64, origin string) {
	s.Serial++
	s.Datasets[name] = &dataset{Serial: s.Serial, Quota: quota, Origin: origin}
}

// at returns the dataset mounted at path.
func (s *state) at(path string) (*dataset, bool) {
	d, ok := s.Datasets[strings.TrimPrefix(path, "/")]
	return d, ok && strings.HasPrefix(path, "/")
}

// used reports whether a jail or a mount uses the dataset at path.
func (s *state) used(path string) bool {
	for _, c := range s.Jails {
		if c.Root == path {
			return true
		}
	}

	return s.mountedBelow(path) ||
		slices.ContainsFunc(s.Mounts, func(m storage.Mount) bool { return m.Source == path })
}
