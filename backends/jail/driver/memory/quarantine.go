package memory

import (
	"context"

	"github.com/tlspu/keel/backends/jail/driver"
)

type quarantine struct{ m *Simulator }

// Isolated reports whether a jail is in quarantine.
func (sim *Simulator) Isolated(name string) bool {
	sim.mu.Lock()
	defer sim.mu.Unlock()

	jail := sim.state.Jails[name]

	return jail != nil && jail.Isolated
}

func (q quarantine) Impose(ctx context.Context, l driver.Link) error {
	return q.m.change(ctx, "isolate", l.Jail, func(s *state) error {
		if s.Jails[l.Jail] == nil {
			return driver.ErrNotFound
		}

		s.Jails[l.Jail].Isolated = true

		return nil
	})
}

func (q quarantine) Lift(ctx context.Context, l driver.Link) error {
	return q.m.change(ctx, "end isolation", l.Jail, func(s *state) error {
		if jail := s.Jails[l.Jail]; jail != nil {
			jail.Isolated = false
		}

		return nil
	})
}

func (quarantine) Dialer(driver.Link) driver.DialFunc { return dialJail }

// EnableLoopback has nothing to do, because a simulated jail has no interfaces.
func (quarantine) EnableLoopback(context.Context, string) error { return nil }
