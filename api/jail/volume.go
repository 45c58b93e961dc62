package jail

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// A Volume is storage that outlives the jail. Volume names are global to a node, so two jails that declare the same
// name share one volume. If HostPath is set, the volume is a directory or a file of the host.
type Volume struct {
	Name      string `json:"name" yaml:"name"`
	MountPath string `json:"mountPath" yaml:"mountPath"`
	Size      Memory `json:"size,omitempty" yaml:"size,omitempty"`
	HostPath  string `json:"hostPath,omitempty" yaml:"hostPath,omitempty"`
	Via       string `json:"via,omitempty" yaml:"via,omitempty"`
	Create    bool   `json:"create,omitempty" yaml:"create,omitempty"`
	Managed   bool   `json:"managed,omitempty" yaml:"managed,omitempty"`
	ReadOnly  bool   `json:"readOnly,omitempty" yaml:"readOnly,omitempty"`
	Library   bool   `json:"library,omitempty" yaml:"library,omitempty"`
	Shared    bool   `json:"shared,omitempty" yaml:"shared,omitempty"`
	Group     string `json:"group,omitempty" yaml:"group,omitempty"`

	Backup Backup `json:"backup,omitempty,omitzero" yaml:"backup,omitempty"`
}

func (Volume) fields() []field {
	return []field{
		{
			Key: "name",
			Description: "The name identifies the volume on the whole host. Jails that share a volume must declare " +
				"the same size. They can only mount another volume inside it on Linux, " +
				"and only if they belong to one application.",
			Since:  1,
			Schema: matching(labelPattern),
		},
		{
			Key: "mountPath",
			Description: "An absolute path in the jail, outside /dev, and on Linux outside /proc and /sys. " +
				"Symlinks are resolved inside the jail.",
			Since:  1,
			Schema: mountPathSchema(),
		},
		{
			Key:         "size",
			Description: "The quota. Default: none. Not enforced on Linux.",
			Since:       1,
			Change:      Grow,
			Observed:    true,
			Schema:      sizeSchema(),
		},
		{
			Key: "hostPath",
			Description: "Instead of size: a directory or file of the host. On Linux, file systems that are mounted " +
				"below it when the jail starts are included.",
			Since:  1,
			Schema: absolutePath(),
		},
		{
			Key: "via",
			Description: "Set by keel compose up: the original path, whose symlinks resolve to hostPath. " +
				"The agent checks those symlinks.",
			Since:  1,
			Change: InPlace,
			Schema: absolutePath(),
		},
		{
			Key: "create",
			Description: "Creates a missing hostPath as a directory when the jail gets a new root file system. " +
				"If the directory disappears later, Keel does not replace it with an empty one.",
			Since:  1,
			Change: InPlace,
		},
		{
			Key: "managed",
			Description: "Linux only: snapshots, backups, restores and update trials include the hostPath directory, " +
				"under the volume's name. Deleting the volume does not delete the directory.",
			Since:  1,
			Change: Restart,
		},
		{
			Key:         "readOnly",
			Description: "Mounts the volume read-only.",
			Since:       1,
		},
		{
			Key: "library",
			Description: "The volume holds independent files, such as photos, which need no consistent snapshot. " +
				"Backups read the live files. Updates and update trials neither copy nor restore the volume. " +
				"Never set this for a database.",
			Since:  1,
			Change: InPlace,
		},
		{
			Key: "shared",
			Description: "In a cluster: all replicas, Services and Jails that name the volume use the same one, " +
				"and run on its node. Otherwise each replica has its own volume.",
			Since:  1,
			Change: InPlace,
		},
		{
			Key: "group",
			Description: "In a cluster: volumes of one group are created on the same node. Use it for shared " +
				"volumes that a later jail will need together.",
			Since:  1,
			Change: InPlace,
			Schema: matching(labelPattern),
		},
		{
			Key:         "backup",
			Description: "Copies the volume to a restic repository regularly.",
			Since:       1,
			Change:      InPlace,
		},
	}
}

// IsManaged reports whether the volume can have snapshots and backups.
func (v Volume) IsManaged() bool { return v.HostPath == "" || v.Managed }

// IsSnapshotted reports whether the snapshots before an update include the volume.
func (v Volume) IsSnapshotted() bool { return v.IsManaged() && !v.Library }

// ImageVolumeName returns the name of the volume that is created for one of the image's VOLUME paths if a jail sets
// Spec.ImageVolumes.
func ImageVolumeName(jail, mountPath string) string {
	return fmt.Sprintf("%s%.4x", imageVolumePrefix(jail), sha256.Sum256([]byte(mountPath)))
}

// ImageVolumeName returns the name of the volume that this jail gets for mountPath, a VOLUME path
// of its image.
func (m Metadata) ImageVolumeName(mountPath string) string {
	// The second replica of the service db and a service named db-2 have the same jail name, but
	// must not get the same volume. So a numbered name also takes the service into account.
	if _, _, isNumbered := SplitReplicaName(m.Name); isNumbered {
		return ImageVolumeName(m.Name, m.Labels[ComponentLabel]+mountPath)
	}

	return ImageVolumeName(m.Name, mountPath)
}

// IsImageVolume reports whether a volume has a name that [ImageVolumeName] generates for the given jail.
func IsImageVolume(jail, volume string) bool {
	return strings.HasPrefix(volume, imageVolumePrefix(jail))
}

func imageVolumePrefix(jail string) string {
	return fmt.Sprintf("%.40s-image-%.4x", jail, sha256.Sum256([]byte(jail)))
}

// String formats the volume for messages, such as "data at /var/db, 8G".
func (v Volume) String() string {
	text := fmt.Sprintf("%s at %s, %s", v.Name, v.MountPath, cmp.Or(v.HostPath, string(v.Size), "no quota"))
	if v.ReadOnly {
		text += ", read-only"
	}

	return text
}

// volumeValidator checks the volumes of a jail, and their backups.
type volumeValidator struct{ *validator }

func (vv volumeValidator) volumes(volumes document.Path, list []Volume) {
	for i, v := range list {
		at := volumes.Item(i).Key
		vv.check(BadName, at("name"), v.Name, CheckName(v.Name))

		for k, earlier := range list[:i] {
			if earlier.Name == v.Name {
				vv.fail(Duplicate, at("name"), v.Name, fmt.Sprintf("is the name of %v already", volumes.Item(k)))
				break
			}
		}

		vv.volumeSource(volumes.Item(i), v, list[:i])
		vv.backup(at("backup"), v)

		holdsIt := func(outer Volume) bool { return outer.Managed && !outer.Library && within(v.HostPath, outer.HostPath) }
		vv.require(!v.Library || v.HostPath == "" || !slices.ContainsFunc(list, holdsIt), at("library"), "",
			"has no effect inside a managed hostPath, whose snapshots include it: move the directory out of that one")

		if err := CheckMountPath(v.MountPath); err != nil {
			vv.fail(BadMountPath, at("mountPath"), v.MountPath, err.Error())
			continue
		}

		for k, earlier := range list[:i] {
			if within(earlier.MountPath, v.MountPath) {
				vv.fail(BadMountPath, at("mountPath"), v.MountPath,
					fmt.Sprintf("would hide %v, mounted at %s before it: list the outer volume first",
						volumes.Item(k), earlier.MountPath))
				break
			}
		}
	}
}

// volumeSource checks the fields that say where a volume's storage comes from. A volume may set size or hostPath, but
// not both, and two volumes must not have the same hostPath.
func (vv volumeValidator) volumeSource(at document.Path, v Volume, earlier []Volume) {
	vv.require(v.HostPath != "" || !v.Create, at.Key("create"), "", "needs a hostPath")
	vv.require(v.HostPath != "" || !v.Managed, at.Key("managed"), "", "needs a hostPath")

	if v.Via != "" {
		vv.check(document.Invalid, at.Key("via"), v.Via, checkHostPath(v.Via))
	}

	switch {
	case v.HostPath != "":
		vv.require(v.Size == "", at.Key("size"), "", "does not apply to a hostPath: remove it")
		vv.check(document.Invalid, at.Key("hostPath"), v.HostPath, checkHostPath(v.HostPath))

		repeated := slices.ContainsFunc(earlier, func(other Volume) bool {
			return other.HostPath == v.HostPath
		})

		vv.require(!repeated, at.Key("hostPath"), v.HostPath, "is mounted twice: use extraMounts")

	case v.Size != "":
		_, err := v.Size.Bytes()
		vv.check(BadMemory, at.Key("size"), string(v.Size), err)
	}
}

// MountPaths returns the paths in the jail at which something is mounted over the root file system: volumes, extra
// mounts, tmpfs mounts and files.
func (s *Spec) MountPaths() []string {
	paths := VolumePaths(s.Mounts())
	for _, tmpfs := range s.Tmpfs {
		paths = append(paths, tmpfs.MountPath)
	}

	for _, file := range s.Files {
		paths = append(paths, file.Path)
	}

	return paths
}

// VolumePaths returns the mount path of each volume.
func VolumePaths(volumes []Volume) (paths []string) {
	for _, v := range volumes {
		paths = append(paths, v.MountPath)
	}

	return paths
}
