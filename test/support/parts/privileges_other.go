//go:build !linux

package parts

// mayMount reports whether this process may mount file systems. Only Linux has containers whose root may not.
func mayMount() bool { return true }
