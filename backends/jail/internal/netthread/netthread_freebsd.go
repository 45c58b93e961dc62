package netthread

import (
	"errors"
)

// In fails, because FreeBSD has no such namespaces.
func In(string, func() error) error { return errors.ErrUnsupported }
