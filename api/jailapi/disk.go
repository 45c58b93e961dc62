package jailapi

import "fmt"

// GetDisk returns the Disk of the host.
const GetDisk = "GET /disk"

// A Disk is the space of the file system or ZFS pool that has a host's images, jails and volumes, in bytes. The zero
// value means that it is unknown.
type Disk struct {
	Size int64 `json:"size" yaml:"size"` // what is used and what is free, without a reserve for root
	Free int64 `json:"free" yaml:"free"`
}

// IsLow reports whether less than a tenth is free. The threshold is at least 512 MiB, and at most 20 GiB, because a
// tenth of a large disk lasts for long. The alert KeelDiskLow has the same rule.
func (d Disk) IsLow() bool {
	return d.Size > 0 && d.Free < min(max(d.Size/10, 512<<20), 20<<30)
}

// FreeText formats the free space, such as "3.2G (8%)". It is empty if that is unknown.
func (d Disk) FreeText() string {
	if d.Size <= 0 {
		return ""
	}

	return fmt.Sprintf("%.1fG (%d%%)", float64(d.Free)/(1<<30), 100*d.Free/d.Size)
}
