package netthread

import (
	"errors"
)

// In always returns [errors.ErrUnsupported], because FreeBSD has no network namespaces.
func In(string, func() error) error { return errors.ErrUnsupported }
