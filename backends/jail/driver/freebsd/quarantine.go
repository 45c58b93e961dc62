package freebsd

import (
	"context"
	"fmt"

	"github.com/tlspu/keel/backends/jail/driver"
)

// A quarantine isolates a jail by taking the host's end of its link down. It does not use pf rules, because their
// effect would depend on the operator's pf.conf.
type quarantine struct{ *system }

func (q quarantine) Impose(ctx context.Context, l driver.Link) error {
	if _, err := q.do(ctx, ifconfigPath, l.Name+"a", "down"); err != nil {
		return fmt.Errorf("isolate jail %s: %w", l.Jail, err)
	}

	return nil
}

func (q quarantine) Lift(ctx context.Context, l driver.Link) error {
	if _, err := q.do(ctx, ifconfigPath, l.Name+"a", "up"); unless(err, noInterface) != nil {
		return fmt.Errorf("end the isolation of jail %s: %w", l.Jail, err)
	}

	return nil
}

func (quarantine) Dialer(driver.Link) driver.DialFunc { return nil }

func (q quarantine) EnableLoopback(ctx context.Context, jail string) error {
	_, err := q.do(ctx, ifconfigPath, "-j", jail, "lo0", "inet", "127.0.0.1/8", "up")

	return err
}
