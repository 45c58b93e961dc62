package jail

import (
	"slices"

	"github.com/tlspu/keel/api/document"
)

// An ExtraMount shows one of a jail's volumes at a further path.
type ExtraMount struct {
	Name      string `json:"name" yaml:"name"`
	MountPath string `json:"mountPath" yaml:"mountPath"`
	ReadOnly  bool   `json:"readOnly,omitempty" yaml:"readOnly,omitempty"`
}

func (ExtraMount) fields() []field {
	return []field{
		{Key: "name", Description: "The name of one of the volumes.", Since: 1, Schema: matching(labelPattern)},
		{Key: "mountPath", Description: "The further path, as for a volume.", Since: 1, Schema: mountPathSchema()},
		{Key: "readOnly", Description: "Mounts it read-only, even if the volume is not.", Since: 1},
	}
}

// String formats the mount for messages, such as "data at /srv".
func (m ExtraMount) String() string { return m.Name + " at " + m.MountPath }

// Mounts returns the volumes, and a copy of its volume for each extra mount. Each comes before those that lie in it.
// Do not change the result.
func (s *Spec) Mounts() []Volume {
	mounts := s.Volumes

	for _, extra := range s.ExtraMounts {
		source := slices.IndexFunc(s.Volumes, func(v Volume) bool { return v.Name == extra.Name })
		if source < 0 {
			continue
		}

		mount := s.Volumes[source]
		mount.MountPath = extra.MountPath
		mount.ReadOnly = mount.ReadOnly || extra.ReadOnly

		mounts = InsertVolume(mounts, mount)
	}

	return mounts
}

// InsertVolume returns a copy of a list with a further volume, which comes before those that lie in it.
func InsertVolume(volumes []Volume, added Volume) []Volume {
	at := slices.IndexFunc(volumes, func(v Volume) bool { return within(v.MountPath, added.MountPath) })
	if at < 0 {
		at = len(volumes)
	}

	return slices.Insert(slices.Clone(volumes), at, added)
}

// RenameVolume changes the name of the volume at an index, also in the extra mounts. It changes no copy of the spec.
func (s *Spec) RenameVolume(index int, name string) {
	s.Volumes = slices.Clone(s.Volumes)
	s.ExtraMounts = slices.Clone(s.ExtraMounts)

	for i, extra := range s.ExtraMounts {
		if extra.Name == s.Volumes[index].Name {
			s.ExtraMounts[i].Name = name
		}
	}

	s.Volumes[index].Name = name
}

// IsStateful reports whether the jail can write to a volume. An earlier version may not understand what it writes.
func (s *Spec) IsStateful() bool {
	return slices.ContainsFunc(s.Volumes, func(v Volume) bool { return !v.ReadOnly })
}

func (vv volumeValidator) extraMounts(list document.Path, s *Spec) {
	taken := VolumePaths(s.Volumes)

	for i, extra := range s.ExtraMounts {
		at := list.Item(i)
		isDeclared := slices.ContainsFunc(s.Volumes, func(v Volume) bool { return v.Name == extra.Name })

		vv.require(isDeclared, at.Key("name"), extra.Name, "is not one of the volumes")
		vv.check(BadMountPath, at.Key("mountPath"), extra.MountPath, CheckMountPath(extra.MountPath))
		vv.require(!slices.Contains(taken, extra.MountPath), at.Key("mountPath"), extra.MountPath, "has another mount")

		taken = append(taken, extra.MountPath)
	}
}
