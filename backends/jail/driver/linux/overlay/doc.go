// Package overlay mounts overlayfs. See https://docs.kernel.org/filesystems/overlayfs.html.
package overlay
