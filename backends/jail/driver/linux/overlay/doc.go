// Package overlay mounts an [Overlay] of several directories with overlayfs. The Linux driver uses it for the roots of
// jails and for views of images. See https://docs.kernel.org/filesystems/overlayfs.html.
package overlay
