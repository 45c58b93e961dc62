package memory

import (
	"context"
	"fmt"
	"maps"

	"github.com/tlspu/keel/backends/jail/driver"
)

type jails struct{ m *Simulator }

func (j jails) List(ctx context.Context) (list map[string]driver.Running, err error) {
	err = j.m.read(ctx, "list jails", func(s *state) error {
		list = make(map[string]driver.Running, len(s.Jails))
		for name, c := range s.Jails {
			list[name] = driver.Running{
				Root:    c.Root,
				Alive:   c.Alive,
				PID:     c.PID,
				Started: c.Started,
				Exit:    c.Exit,
			}
		}

		return nil
	})

	return list, err
}

func (j jails) Limits(ctx context.Context) (list map[string]driver.Limits, err error) {
	err = j.m.read(ctx, "list limits", func(s *state) error {
		list = maps.Clone(s.Limits)
		return s.unlimited()
	})

	return list, err
}

func (j jails) Create(ctx context.Context, c driver.Config) error {
	return j.m.change(ctx, "create", c.Name, func(s *state) error {
		if _, ok := s.Jails[c.Name]; ok {
			return driver.ErrExists
		}
		if _, ok := s.at(c.Root); !ok {
			return driver.ErrNotFound
		}

		s.Jails[c.Name] = &jailState{Root: c.Root}
		return nil
	})
}

// Destroy removes the jail, but leaves its link on the bridge without an address, as a real host does.
func (j jails) Destroy(ctx context.Context, name string) error {
	return j.m.change(ctx, "destroy jail", name, func(s *state) error {
		if _, ok := s.Jails[name]; !ok {
			return driver.ErrNotFound
		}

		if root, ok := s.at(s.Jails[name].Root); ok && s.Dying > 0 {
			root.DyingUntil = j.m.now().Add(s.Dying)
		}

		delete(s.Jails, name)

		for key, l := range s.Links {
			if l.Jail == name {
				s.Links[key] = driver.Link{Name: l.Name, Jail: l.Jail, Bridge: l.Bridge, MACs: l.MACs}
			}
		}

		return nil
	})
}

func (j jails) SetLimits(ctx context.Context, name string, l driver.Limits) error {
	return j.m.change(ctx, "set limits", name, func(s *state) error {
		if _, ok := s.Jails[name]; !ok {
			return driver.ErrNotFound
		}
		if err := s.unlimited(); err != nil {
			return err
		}

		s.Limits[name] = l
		return nil
	})
}

// unlimited returns ErrUnsupported if the simulated host cannot limit jails; see WithoutLimits.
func (s *state) unlimited() error {
	if s.Unlimited == "" {
		return nil
	}
	return fmt.Errorf("limits are %w: %s", driver.ErrUnsupported, s.Unlimited)
}

func (j jails) RemoveLimits(ctx context.Context, name string) error {
	return j.m.change(ctx, "remove limits", name, func(s *state) error {
		delete(s.Limits, name)
		return nil
	})
}
