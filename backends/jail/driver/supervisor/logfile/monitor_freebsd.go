package logfile

import "errors"

// monitor is not supported on FreeBSD, where a jail's command runs directly and not through a runtime that detaches.
func monitor(*Writer, string, []string) (int, error) { return 0, errors.ErrUnsupported }
