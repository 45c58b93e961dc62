package memory

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/tlspu/keel/backends/jail/driver"
)

type snapshots struct{ m *Simulator }

func (snap snapshots) List(ctx context.Context) (map[string][]string, error) {
	list := map[string][]string{}

	err := snap.m.read(ctx, "list snapshots", func(s *state) error {
		for name, volumes := range s.Snapshots {
			list[name] = slices.Sorted(maps.Keys(volumes))
		}

		return nil
	})

	return list, err
}

// Take creates the named snapshot of simulated volumes. It runs inside the callback options.Hold,
// if that is set, but never really pauses a jail.
func (snap snapshots) Take(ctx context.Context, name string, volumes []string, options driver.TakeOptions) error {
	capture := func([]string) error {
		return snap.m.changeFiles(ctx, "take snapshot", "", func(s *state) error { return snap.capture(ctx, s, name, volumes) })
	}

	if options.Hold == nil {
		return capture(nil)
	}

	return options.Hold(ctx, capture)
}

func (snap snapshots) capture(ctx context.Context, s *state, name string, volumes []string) (err error) {
	if s.Snapshots[name] != nil {
		return driver.ErrExists
	}

	serials := map[string]int{}
	for _, volume := range volumes {
		if s.Datasets[volume] == nil {
			return driver.ErrNotFound
		}

		serials[volume], err = snap.m.duplicate(ctx, snap.m.volumePath(volume))
		if err != nil {
			return err
		}
	}

	s.Snapshots[name] = serials

	return nil
}

func (snap snapshots) Add(ctx context.Context, name, volume string, fill func(string) error) error {
	return snap.m.stage(fill, func(dir string) error {
		return snap.m.changeFiles(ctx, "add snapshot", volume, func(s *state) error {
			if s.Snapshots[name] != nil {
				return driver.ErrExists
			}

			serial, err := snap.m.adopt(dir)
			if err == nil {
				s.Snapshots[name] = map[string]int{volume: serial}
			}

			return err
		})
	})
}

func (snap snapshots) Read(ctx context.Context, name, volume string, read func(string) error) error {
	var serial int

	err := snap.m.do(ctx, "read snapshot", volume, func(s *state) error {
		serial = s.Snapshots[name][volume]
		if serial == 0 {
			return driver.ErrNotFound
		}

		return nil
	})
	if err != nil {
		return err
	}

	return read(snap.m.contentPath(serial))
}

func (snap snapshots) Restore(ctx context.Context, r driver.Restoration) error {
	err := snap.m.read(ctx, "prepare restore", func(s *state) error { return s.checkRestoration(r) })
	if err == nil && r.Unmount != nil {
		err = r.Unmount(ctx)
	}

	if err != nil {
		return err
	}

	return snap.m.changeFiles(ctx, "restore", "", func(s *state) error {
		if err := s.checkRestoration(r); err != nil {
			return err
		}

		for _, volume := range r.Volumes {
			if s.Datasets[volume].Busy || s.used("/"+volume) {
				return fmt.Errorf("%s is mounted: %w", volume, driver.ErrBusy)
			}
		}

		restored := map[string]int{}
		for _, volume := range r.Volumes {
			restored[volume], err = snap.m.duplicate(ctx, snap.m.contentPath(s.Snapshots[r.Snapshot][volume]))
			if err != nil {
				return err
			}
		}

		if err := snap.capture(ctx, s, r.Keep, r.Volumes); err != nil {
			return err
		}

		for _, volume := range r.Volumes {
			s.Datasets[volume].Serial = restored[volume]
		}

		return nil
	})
}

func (s *state) checkRestoration(r driver.Restoration) error {
	for _, volume := range r.Volumes {
		if s.Datasets[volume] == nil || s.Snapshots[r.Snapshot][volume] == 0 {
			return driver.ErrNotFound
		}
	}

	if s.Snapshots[r.Keep] != nil {
		return driver.ErrExists
	}

	return nil
}

// Recover has nothing to do, because Open completes an interrupted restore.
func (snapshots) Recover(context.Context) error { return nil }

func (snap snapshots) Destroy(ctx context.Context, name, volume string) error {
	return snap.m.changeFiles(ctx, "destroy snapshot", "", func(s *state) error {
		if s.Snapshots[name][volume] == 0 {
			return driver.ErrNotFound
		}

		delete(s.Snapshots[name], volume)

		if len(s.Snapshots[name]) == 0 {
			delete(s.Snapshots, name)
		}

		return nil
	})
}
