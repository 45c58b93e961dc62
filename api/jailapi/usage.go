package jailapi

// Usage describes the resources that a jail consumes. A nil value means that the amount is unknown.
type Usage struct {
	Name string `json:"name" yaml:"name"`
	// Node is only set by keel top in a cluster.
	Node string `json:"node,omitempty" yaml:"node,omitempty"`
	// Cores is the recent CPU usage. A value of 1 means that the jail kept one core fully busy.
	Cores *float64 `json:"cores" yaml:"cores"`
	// CPUSeconds is the total CPU time that the jail has used. The count may restart from zero when the jail restarts.
	CPUSeconds *float64 `json:"cpuSeconds" yaml:"cpuSeconds"`
	// MemoryBytes is the working set on Linux, and the sum of the resident sets on FreeBSD.
	MemoryBytes *int64 `json:"memoryBytes" yaml:"memoryBytes"`
	// RootBytes is the disk space used by the data that the jail has written to its root file system.
	RootBytes *int64 `json:"rootBytes" yaml:"rootBytes"`
	// VolumeBytes is the disk space used by the jail's volumes, excluding directories of the host.
	VolumeBytes *int64 `json:"volumeBytes" yaml:"volumeBytes"`
	// Error says why some of the values are unknown.
	Error string `json:"error,omitempty" yaml:"error,omitempty"`
}
