package application

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// WithImageVolumes returns the jail with an added volume for each VOLUME of its image that no mount covers. It only
// adds volumes if spec.imageVolumes is set. The caller passes the image's VOLUME paths, sorted. The given jail is not
// modified, and a second call on the result adds nothing.
//
// A VOLUME is skipped if a volume at that path would make the jail invalid. Its data then remains in the jail's root.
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

// DeclareImageVolumes adds a volume to a workload's document for each VOLUME in paths that no mount covers. On a single
// host, the agent adds these volumes. A cluster needs them in the document, because the control plane must know that a
// jail has data in order to keep the jail on its node.
func (o Object) DeclareImageVolumes(paths []string) {
	jail := &apijail.Jail{APIVersion: apijail.APIVersion, Kind: apijail.Kind, Metadata: o.Metadata, Spec: *o.Spec}
	jail.Spec.ImageVolumes = true

	volumes := WithImageVolumes(jail, slices.Sorted(slices.Values(paths))).Spec.Volumes

	for i, v := range volumes {
		// Do not rename a shared volume. It was declared explicitly, and holds the data from a single host.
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

// ImageVolumeName returns the name of the volume that Keel creates for a Dockerfile VOLUME at path.
// For a Service, the result is only a suffix, to which each replica prepends its own name.
func (o Object) ImageVolumeName(path string) string {
	if o.Kind == apijail.Kind {
		return o.Metadata.ImageVolumeName(path)
	}

	return fmt.Sprintf("image-%.3x", sha256.Sum256([]byte(path)))
}

// IsImageVolume reports whether a volume was created for a VOLUME of a jail's image. The jail may be a replica.
func IsImageVolume(jail, volume string) bool {
	ofReplica := regexp.MustCompile("^" + regexp.QuoteMeta(jail) + "-image-[0-9a-f]{6}$")

	return apijail.IsImageVolume(jail, volume) || ofReplica.MatchString(volume)
}

// AbandonedVolumes returns warnings about data that is left behind when a service is removed from a
// Compose file or renamed. orphans are the workloads of such services. There is one warning for
// each of their automatically created volumes (Dockerfile VOLUME) that no workload in declared
// writes to.
func AbandonedVolumes(orphans, declared Objects) (warnings []string) {
	for _, o := range orphans {
		for _, v := range volumesOf(o) {
			isOfImage := IsImageVolume(o.Name, v.Name) || IsImageVolume(o.Name+"-0", v.Name)
			isInherited := slices.ContainsFunc(declared, func(successor Object) bool { return writes(successor, v) })

			if isOfImage && !isInherited {
				warnings = append(warnings, fmt.Sprintf("the data in %s of the orphan %s remains in volume %s, "+
					"which no service mounts: mount it as an external volume, or delete it with keel volume rm",
					v.MountPath, o.ID(), v.Name))
			}
		}
	}

	return warnings
}
