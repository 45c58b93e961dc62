package permission

import (
	"path"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// HostAccess lists the parts of the host that a jail can access, other than the data in its project directory. Each
// item is a phrase for the user, such as "/mnt/media (read-only)" or "capability NET_ADMIN". The caller passes the
// absolute path of the agent's socket.
func HostAccess(metadata apijail.Metadata, spec *apijail.Spec, socket string) (access []string) {
	for _, v := range spec.Volumes {
		if v.HostPath == "" {
			continue
		}

		item := v.HostPath
		if v.ReadOnly {
			item += " (read-only)"
		}

		// A read-only mount does not keep a jail from connecting to a socket.
		switch {
		case rootfs.Within(rootfs.Follow(socket).Target, rootfs.Follow(v.HostPath).Target):
			access = append(access, item+" (this includes the agent's socket, which gives full control of the host)")
		case spec.ProjectDir == "" || !rootfs.Within(v.HostPath, spec.ProjectDir):
			access = append(access, item)
		case !v.ReadOnly && definesProject(v.HostPath, spec.ProjectDir):
			access = append(access, item+" (this lets the service change what the next keel compose up deploys)")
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

	const leaves = " (this disables the isolation from the host)"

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

// definesProject reports whether a path is a project's directory, or one of the files there that keel compose reads by
// default. That includes .env, because whoever can write to .env can name further Compose files in it.
func definesProject(hostPath, projectDir string) bool {
	name := strings.TrimPrefix(path.Base(hostPath), "docker-")
	isDefinition := name == ".env" || strings.HasPrefix(name, "compose.")

	return hostPath == projectDir || (isDefinition && path.Dir(hostPath) == projectDir)
}
