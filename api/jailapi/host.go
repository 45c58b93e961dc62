package jailapi

import "fmt"

// GetHost returns a Host.
const GetHost = "GET /host"

// A Host is what an agent tells its local clients about its host.
type Host struct {
	Disk `yaml:",inline"`

	// Restrict is the agent's setting of that name: cluster, all or none.
	Restrict string `json:"restrict" yaml:"restrict"`
}

// A Disk is the space of the file system or ZFS pool that has a host's images, jails and volumes, in bytes. The zero
// value means that it is unknown.
type Disk struct {
	Size int64 `json:"size" yaml:"size"` // what is used and what is free, without a reserve for root
	Free int64 `json:"free" yaml:"free"`

	// LowSpace is the agent's setting low-disk-space, or 0 if the default applies.
	LowSpace int64 `json:"lowSpace,omitempty" yaml:"lowSpace,omitempty"`
}

// Threshold returns the free space, in bytes, below which the disk is reported as almost full. The default is a
// tenth of the disk, but at least 512 MiB and at most 20 GiB, because a tenth of a large disk lasts a long time.
func (d Disk) Threshold() int64 {
	if d.LowSpace > 0 {
		return d.LowSpace
	}

	return min(max(d.Size/10, 512<<20), 20<<30)
}

// IsLow reports whether the free space is known, and below the [Disk.Threshold].
func (d Disk) IsLow() bool {
	return d.Size > 0 && d.Free < d.Threshold()
}

// FreeText formats the free space, such as "3.2G (8%)". It is empty if that is unknown.
func (d Disk) FreeText() string {
	if d.Size <= 0 {
		return ""
	}

	return fmt.Sprintf("%.1fG (%d%%)", float64(d.Free)/(1<<30), 100*d.Free/d.Size)
}
