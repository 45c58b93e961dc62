package jailapi

// Usage is what a jail consumes. A value that is nil is unknown.
type Usage struct {
	Name string `json:"name" yaml:"name"`
	// Node is only set by keel top in a cluster.
	Node string `json:"node,omitempty" yaml:"node,omitempty"`
	// Cores is the recent use of the CPU: 1 is one core all the time.
	Cores *float64 `json:"cores" yaml:"cores"`
	// CPUSeconds is the CPU time so far. It may begin again when the jail restarts.
	CPUSeconds *float64 `json:"cpuSeconds" yaml:"cpuSeconds"`
	// MemoryBytes is the working set on Linux, and the sum of the resident sets on FreeBSD.
	MemoryBytes *int64 `json:"memoryBytes" yaml:"memoryBytes"`
	// RootBytes is the disk space of what the jail has written to its root file system.
	RootBytes *int64 `json:"rootBytes" yaml:"rootBytes"`
	// VolumeBytes is the disk space of its volumes, without directories of the host.
	VolumeBytes *int64 `json:"volumeBytes" yaml:"volumeBytes"`
	// Error says why values are unknown.
	Error string `json:"error,omitempty" yaml:"error,omitempty"`
}
