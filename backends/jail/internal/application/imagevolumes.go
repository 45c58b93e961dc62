package application

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// WithImageVolumes returns a valid jail with the volumes that spec.imageVolumes asks for. paths are the sorted VOLUMEs
// of its image. It does not change j, and adds nothing to its own result.
//
// A VOLUME at which nothing can be mounted stays in the root.
func WithImageVolumes(j *apijail.Jail, paths []string) *apijail.Jail {
	if !j.Spec.ImageVolumes {
		return j
	}

	declared := j.Spec.MountPaths()

	for _, dir := range paths {
		if rootfs.CoveredBy(dir, declared) {
			continue
		}

		added := apijail.Volume{Name: j.Metadata.ImageVolumeName(dir), MountPath: dir}

		extended := *j
		extended.Spec.Volumes = apijail.InsertVolume(j.Spec.Volumes, added)

		if extended.Validate().Err() == nil {
			j = &extended
		}
	}

	return j
}

// DeclareImageVolumes adds a volume to the document of a workload for each of these VOLUMEs of its image that no
// mount covers. On a host the agent does that, but a control plane must know of data to keep its jail in place.
func (o Object) DeclareImageVolumes(paths []string) {
	jail := &apijail.Jail{APIVersion: apijail.APIVersion, Kind: apijail.Kind, Metadata: o.Metadata, Spec: *o.Spec}
	jail.Spec.ImageVolumes = true

	volumes := WithImageVolumes(jail, slices.Sorted(slices.Values(paths))).Spec.Volumes

	for i, v := range volumes {
		// A shared one is declared, and has the data from a single host.
		if apijail.IsImageVolume(o.Name, v.Name) && !v.Shared {
			volumes[i].Name = o.ImageVolumeName(v.MountPath)
		}
	}

	o.Spec.Volumes = volumes
}

// ImageVolumes returns the paths of the volumes that DeclareImageVolumes has added to a workload.
func (o Object) ImageVolumes() (paths []string) {
	for _, v := range o.Spec.Volumes {
		if v.Name == o.ImageVolumeName(v.MountPath) {
			paths = append(paths, v.MountPath)
		}
	}

	return paths
}

// ImageVolumeName returns the volume for a VOLUME. It is short in a Service, because the name of each replica
// comes before it.
func (o Object) ImageVolumeName(path string) string {
	if o.Kind == apijail.Kind {
		return o.Metadata.ImageVolumeName(path)
	}

	return fmt.Sprintf("image-%.3x", sha256.Sum256([]byte(path)))
}

// IsImageVolume reports whether a volume holds a VOLUME of the image of a jail, which may be a replica.
func IsImageVolume(jail, volume string) bool {
	ofReplica := regexp.MustCompile("^" + regexp.QuoteMeta(jail) + "-image-[0-9a-f]{6}$")

	return apijail.IsImageVolume(jail, volume) || ofReplica.MatchString(volume)
}

// AbandonedVolumes returns a warning for each VOLUME of some orphans that no declared workload writes. A renamed
// service begins without them.
func AbandonedVolumes(orphans, declared Objects) (warnings []string) {
	for _, o := range orphans {
		for _, v := range volumesOf(o) {
			isOfImage := IsImageVolume(o.Name, v.Name) || IsImageVolume(o.Name+"-0", v.Name)
			isInherited := slices.ContainsFunc(declared, func(successor Object) bool { return writes(successor, v) })

			if isOfImage && !isInherited {
				warnings = append(warnings, fmt.Sprintf("the data in %s of the orphan %s stays in volume %s, which no "+
					"service gets: mount it as an external volume, or delete it with keel volume rm",
					v.MountPath, o.ID(), v.Name))
			}
		}
	}

	return warnings
}
