package memory

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/tlspu/keel/backends/jail/driver"
)

// A simulated volume has no files. Its serial number stands for its content.
type snapshots struct{ m *Host }

// Write simulates a change of the content of a dataset, which gets a new Serial.
func (m *Host) Write(ctx context.Context, name string) error {
	return m.change(ctx, "write", name, func(s *state) error {
		set, ok := s.Datasets[name]
		if !ok {
			return driver.ErrNotFound
		}

		s.Serial++
		set.Serial = s.Serial

		return nil
	})
}

func (d snapshots) List(ctx context.Context) (map[string][]string, error) {
	list := map[string][]string{}

	err := d.m.read(ctx, "list snapshots", func(s *state) error {
		for name, volumes := range s.Snapshots {
			list[name] = slices.Sorted(maps.Keys(volumes))
		}

		return nil
	})

	return list, err
}

// Take pauses like the Linux driver, but suspends nothing.
func (d snapshots) Take(ctx context.Context, name string, volumes []string, options driver.TakeOptions) error {
	capture := func([]string) error {
		return d.m.change(ctx, "take snapshot", "", func(s *state) error { return s.capture(name, volumes) })
	}

	if options.Hold == nil {
		return capture(nil)
	}

	return options.Hold(ctx, capture)
}

func (s *state) capture(name string, volumes []string) error {
	if s.Snapshots[name] != nil {
		return driver.ErrExists
	}

	serials := map[string]int{}
	for _, volume := range volumes {
		set, ok := s.Datasets[volume]
		if !ok {
			return driver.ErrNotFound
		}

		serials[volume] = set.Serial
	}

	if s.Snapshots == nil {
		s.Snapshots = map[string]map[string]int{}
	}

	s.Snapshots[name] = serials

	return nil
}

func errNoFiles() error {
	return fmt.Errorf("%w: a simulated volume has no files", driver.ErrUnsupported)
}

func (snapshots) Add(context.Context, string, string, func(string) error) error {
	return errNoFiles()
}

func (snapshots) Read(context.Context, string, string, func(string) error) error {
	return errNoFiles()
}

func (d snapshots) Restore(ctx context.Context, r driver.Restoration) error {
	err := d.m.read(ctx, "prepare restore", func(s *state) error { return s.checkRestoration(r) })
	if err == nil && r.Unmount != nil {
		err = r.Unmount(ctx)
	}

	if err != nil {
		return err
	}

	return d.m.change(ctx, "restore", "", func(s *state) error {
		if err := s.checkRestoration(r); err != nil {
			return err
		}

		for _, volume := range r.Volumes {
			if s.Datasets[volume].Busy || s.used("/"+volume) {
				return fmt.Errorf("%s is mounted: %w", volume, driver.ErrBusy)
			}
		}

		if err := s.capture(r.Keep, r.Volumes); err != nil {
			return err
		}

		for _, volume := range r.Volumes {
			s.Datasets[volume].Serial = s.Snapshots[r.Snapshot][volume]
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

// Recover has nothing to do, because a simulated restore is one step.
func (snapshots) Recover(context.Context) error { return nil }

func (d snapshots) Destroy(ctx context.Context, name, volume string) error {
	return d.m.change(ctx, "destroy snapshot", "", func(s *state) error {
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
