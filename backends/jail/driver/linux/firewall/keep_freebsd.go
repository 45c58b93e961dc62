package firewall

import (
	"context"
	"errors"
)

// Keep only works on Linux.
func Keep(context.Context, string) (stop func(), err error) { return nil, errors.ErrUnsupported }
