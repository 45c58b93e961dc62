package firewall

import (
	"context"
	"errors"
)

// Keep returns errors.ErrUnsupported, because this firewall only exists on Linux.
func Keep(context.Context, string) (stop func(), err error) { return nil, errors.ErrUnsupported }
