package agent

import (
	"context"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
)

// checkStateDisk has nothing to check on FreeBSD, where the volumes are datasets of a pool.
func checkStateDisk(context.Context, *host.Tree, string, driver.Jails) error { return nil }
