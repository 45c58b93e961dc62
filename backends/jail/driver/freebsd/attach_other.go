//go:build !freebsd

package freebsd

import "github.com/tlspu/keel/backends/jail/driver"

func attach(processSpec) error { return driver.ErrUnsupported }

func mountedAt(string) string { return "" }
