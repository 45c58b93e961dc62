package workload

import (
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// WithImageVolumes returns a valid jail with the volumes that spec.imageVolumes asks for. It does not change j, and
// adds nothing to its own result. A VOLUME at which nothing can be mounted stays in the root.
func WithImageVolumes(j *apijail.Jail, img *image.Image) *apijail.Jail {
	if !j.Spec.ImageVolumes || img == nil {
		return j
	}

	declared := MountPaths(&j.Spec)

	for _, dir := range img.Volumes {
		if rootfs.CoveredBy(dir, declared) {
			continue
		}

		added := apijail.Volume{Name: j.Metadata.ImageVolumeName(dir), MountPath: dir}

		// It must be mounted before what lies in it.
		at := slices.IndexFunc(j.Spec.Volumes, func(v apijail.Volume) bool { return rootfs.Within(v.MountPath, dir) })
		if at < 0 {
			at = len(j.Spec.Volumes)
		}

		extended := *j
		extended.Spec.Volumes = slices.Insert(slices.Clone(j.Spec.Volumes), at, added)

		if extended.Validate().Err() == nil {
			j = &extended
		}
	}

	return j
}
