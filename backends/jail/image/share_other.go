//go:build !linux

package image

import "context"

// shareFiles does nothing, because each image is a ZFS dataset, and no link leads from one to another.
func shareFiles(context.Context, string, string) {}
