package logfile

import "errors"

// monitor fails. The command of a FreeBSD jail needs no runtime that could detach from it.
func monitor(*Writer, string, []string) (int, error) { return 0, errors.ErrUnsupported }
