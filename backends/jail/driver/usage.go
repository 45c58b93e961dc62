package driver

import (
	"context"
	"time"
)

// A Meter measures the CPU time, memory and disk space that jails use.
type Meter interface {
	// Processes returns the usage of the named jails. The usage of a jail that has never run is zero. Processes returns
	// ErrUnsupported if this host has no resource accounting for jails.
	Processes(ctx context.Context, names []string) (map[string]Usage, error)
	// Disk returns the number of bytes that each of the named datasets occupies. The size of a clone excludes its
	// image. Datasets that do not exist are omitted. The call may take minutes.
	Disk(ctx context.Context, datasets []string) (map[string]int64, error)
}

// Usage is the CPU time and the memory that all processes of a jail use together.
type Usage struct {
	CPUTime time.Duration
	Memory  int64 // bytes

	// Cores is the number of CPU cores recently in use, as averaged by the system. It is nil if CPUTime is precise
	// enough for the caller to compute that rate.
	Cores *float64
}
