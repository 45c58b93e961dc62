package permission

import (
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// HostAccess describes what a jail gets of its host, other than the directory of its project. Each item is a phrase
// such as "/mnt/media (read-only)" or "capability NET_ADMIN".
func HostAccess(metadata apijail.Metadata, spec *apijail.Spec) (access []string) {
	for _, v := range spec.Volumes {
		switch {
		case v.HostPath == "", spec.ProjectDir != "" && rootfs.Within(v.HostPath, spec.ProjectDir):
		case v.ReadOnly:
			access = append(access, v.HostPath+" (read-only)")
		default:
			access = append(access, v.HostPath)
		}
	}

	for file := range strings.SplitSeq(metadata.Labels[apijail.HostFilesLabel], ":") {
		if file != "" {
			access = append(access, "the content of "+file)
		}
	}

	for _, device := range spec.Devices {
		access = append(access, "device "+device.HostPath)
	}

	for _, name := range spec.SecurityContext.Capabilities.Add {
		if !slices.Contains(apijail.DefaultCapabilities(), name) {
			access = append(access, "capability "+name)
		}
	}

	const leaves = " (this leaves the isolation)"

	if spec.HostNetwork {
		access = append(access, "the host's network"+leaves)
	}

	if spec.HostPID {
		access = append(access, "the host's processes"+leaves)
	}

	if spec.SecurityContext.Privileged {
		access = append(access, "all devices and capabilities"+leaves)
	}

	return access
}
