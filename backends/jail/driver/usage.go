package driver

import (
	"context"
	"time"
)

// A Meter measures what jails consume.
type Meter interface {
	// Processes returns the usage of the named jails. One that has never run uses nothing.
	// ErrUnsupported: this host does not account for jails.
	Processes(ctx context.Context, names []string) (map[string]Usage, error)
	// Disk returns the bytes that the named datasets occupy, a clone without its image. It leaves out
	// missing ones. It may take minutes.
	Disk(ctx context.Context, datasets []string) (map[string]int64, error)
}

// Usage is what the processes of a jail consume.
type Usage struct {
	CPUTime time.Duration
	Memory  int64 // bytes

	// Cores is the system's own average of the recent use. It is nil if CPUTime is exact enough to
	// compute that.
	Cores *float64
}
