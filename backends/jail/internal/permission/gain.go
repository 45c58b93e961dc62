package permission

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// GainedAccess lists the parts of the host that the jail next can access, and that its current version cannot. Each
// item is a phrase for the user, such as "capability NET_ADMIN". The current version is nil for a new jail. The
// caller passes the project directories of all applications.
//
// It is stricter than [HostAccess], which informs an operator who is present. For example, it lists a new writable
// directory in the project, because root may run the scripts in that directory.
func GainedAccess(current, next *apijail.Jail, projects []string) (gained []string) {
	if current == nil {
		current = new(apijail.Jail)
	}

	project := current.Spec.ProjectDir

	for _, v := range next.Spec.Volumes {
		covers := func(old apijail.Volume) bool { return coversMount(old, v, project) }

		// The agent keeps symlinks from leading out of a project only while the spec names that project.
		leavesProject := project != "" && next.Spec.ProjectDir != project && rootfs.Within(v.HostPath, project)
		isCovered := slices.ContainsFunc(current.Spec.Volumes, covers) || readsProject(v, next.Spec.ProjectDir, projects)

		if v.HostPath != "" && (leavesProject || !isCovered) {
			gained = append(gained, describeMount(v))
		}
	}

	had := privileges(current)

	for _, item := range privileges(next) {
		if !slices.Contains(had, item) {
			gained = append(gained, item)
		}
	}

	return gained
}

// LostConfinement lists the restrictions of a jail's current version that the version next lacks. Each item is a phrase
// for the user, such as "its read-only root".
func LostConfinement(current, next *apijail.Jail) (lost []string) {
	before := &current.Spec
	after := &next.Spec

	note := func(isLost bool, item string) {
		if isLost {
			lost = append(lost, item)
		}
	}

	for _, network := range before.Network.InternalNetworks {
		isOpened := slices.Contains(after.Network.Networks, network) && !slices.Contains(after.Network.InternalNetworks, network)
		note(isOpened, "the setting internal of network "+network)
	}

	note(len(lost) == 0 && before.Network.IsInternal() && !after.Network.IsInternal(), "its limit to internal networks")

	for _, application := range after.Network.AllowFrom {
		note(!slices.Contains(before.Network.AllowFrom, application), "its isolation from application "+application)
	}

	// GainedAccess lists the capabilities that are not defaults.
	had := before.SecurityContext.Capabilities.Effective()
	for _, name := range after.SecurityContext.Capabilities.Effective() {
		note(!slices.Contains(had, name) && slices.Contains(apijail.DefaultCapabilities(), name), "the drop of capability "+name)
	}

	// Only the image knows which ID a name stands for, so any change may lead to root.
	note(!mayBeRoot(before.User) && after.User != before.User, "its user "+before.User)
	note(before.SecurityContext.ReadOnlyRootFilesystem && !after.SecurityContext.ReadOnlyRootFilesystem, "its read-only root")
	note(forbidsEscalation(before) && !forbidsEscalation(after), "no-new-privileges")

	return lost
}

// mayBeRoot reports whether a spec's user is root, or leaves the choice to the image.
func mayBeRoot(user string) bool {
	name, _, _ := strings.Cut(user, ":")

	return strings.TrimLeft(name, "0") == "" || name == "root"
}

func forbidsEscalation(spec *apijail.Spec) bool {
	allowed := spec.SecurityContext.AllowPrivilegeEscalation

	return allowed != nil && !*allowed
}

func describeMount(v apijail.Volume) string {
	if v.ReadOnly {
		return v.HostPath + " (read-only)"
	}

	return v.HostPath
}

// coversMount reports whether the mount old already gives all the access that the mount next asks for. It does not
// follow the symlinks in old, because a commit may have added them since old was deployed.
func coversMount(old, next apijail.Volume, project string) bool {
	if old.HostPath == "" || (old.ReadOnly && !next.ReadOnly) {
		return false
	}

	lookup := rootfs.Follow(next.HostPath)

	mayBeCommitted := func(link string) bool { return project != "" && rootfs.Within(link, project) }
	isSame := old.HostPath == next.HostPath && !slices.ContainsFunc(lookup.Symlinks, mayBeCommitted)

	return isSame || rootfs.Within(lookup.Target, old.HostPath)
}

// readsProject reports whether a mount only lets a jail read a part of its project, such as ./nginx.conf. The
// repository is not such a part, because its configuration may contain credentials, and nor is another project.
func readsProject(v apijail.Volume, project string, projects []string) bool {
	source := rootfs.Follow(v.HostPath).Target
	isBelow := project != "" && source != project && rootfs.Within(source, project)

	overlaps := func(nested string) bool { return rootfs.Within(source, nested) || rootfs.Within(nested, source) }
	isOwn := isBelow && !slices.ContainsFunc(NestedProjects(project, projects), overlaps)

	return v.ReadOnly && isOwn && !IsInRepository(source) && !mayContainRepository(source)
}

// NestedProjects returns those of the project directories that lie below project.
func NestedProjects(project string, projects []string) []string {
	return slices.DeleteFunc(slices.Clone(projects), func(dir string) bool { return dir == project || !rootfs.Within(dir, project) })
}

// mayContainRepository reports whether a directory has an entry named .git below it, or cannot be read.
func mayContainRepository(dir string) bool {
	err := filepath.WalkDir(dir, func(entry string, _ fs.DirEntry, err error) error {
		if filepath.Base(entry) == ".git" {
			return fs.ErrExist
		}

		return err
	})

	return err != nil && !errors.Is(err, fs.ErrNotExist)
}

// IsInRepository reports whether a path is at or below a directory named .git.
func IsInRepository(file string) bool { return slices.Contains(strings.Split(file, "/"), ".git") }

// privileges lists what a jail can access on the host, other than its mounts.
func privileges(j *apijail.Jail) []string {
	spec := j.Spec
	spec.Volumes = nil

	all := HostAccess(j.Metadata, &spec, "")

	for _, device := range spec.Devices {
		if !device.ReadOnly {
			all = append(all, "writing to device "+device.HostPath)
		}
	}

	// A published port takes the connections that were meant for a program of the host, such as sshd.
	for _, port := range spec.Ports {
		all = append(all, strings.TrimSuffix(fmt.Sprintf("port %d/%s on %s", port.HostPort, port.Network(), port.HostIP), " on "))
	}

	// A group opens files in the mounts that the jail already has, such as /etc/shadow.
	for _, group := range spec.SecurityContext.SupplementalGroups {
		all = append(all, "the files of group "+group)
	}

	if user, group, hasGroup := strings.Cut(spec.User, ":"); hasGroup && mayBeRoot(user) && !mayBeRoot(group) {
		all = append(all, "the files of group "+group)
	}

	for _, sysctl := range spec.SecurityContext.Sysctls {
		all = append(all, "sysctl "+sysctl.Name)
	}

	for _, name := range slices.Sorted(maps.Keys(spec.Parameters)) {
		all = append(all, "parameter "+name+"="+spec.Parameters[name])
	}

	switch {
	case spec.HostUsers == nil:
		all = append(all, "the host's users, unless the agent's default prevents that")
	case *spec.HostUsers:
		all = append(all, "the host's users, unless the agent's default prevents that", "the host's users")
	}

	return all
}
