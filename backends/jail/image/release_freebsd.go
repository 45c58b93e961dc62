package image

import "golang.org/x/sys/unix"

func kernelRelease() string {
	release, _ := unix.Sysctl("kern.osrelease") // every FreeBSD kernel has this sysctl

	return release
}
