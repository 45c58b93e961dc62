package admission

import (
	"cmp"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
)

// A Jail is a version of a jail, with the network link that it has or would get.
type Jail struct {
	record.Version

	Link driver.Link
}

// CheckConflicts returns an error if the other jail already uses an address, a port, a volume or a directory that the
// wanted one needs.
func (h Host) CheckConflicts(wanted, other Jail) error {
	if err := checkLinks(wanted.Link, other.Link, wanted.Name(), other.Name()); err != nil {
		return err
	}

	if err := CheckPublished(wanted.Spec, other.Spec); err != nil {
		return err
	}

	if err := record.CheckVolumesUnshared(wanted.Version, other.Version); err != nil {
		return err
	}

	if err := volume.CheckDirectories(wanted.Spec, other.Spec); err != nil {
		return err
	}

	return h.checkSharedVolumes(wanted.Spec, other.Spec)
}

// checkLinks returns an error if the network links of two jails conflict. The last two arguments are the names of the
// jails, in the same order as their links.
func checkLinks(mine, its driver.Link, name, other string) error {
	switch {
	case its.Name == mine.Name:
		return driver.ErrExists.Withf(
			"metadata.name: the interfaces of jails %s and %s would have the same name: choose another name", other, name)

	case its.Address.Addr() == mine.Address.Addr():
		return driver.ErrExists.Withf(
			"spec.network.address: %s is already used by jail %s: choose another address", mine.Address.Addr(), other)

	case its.Gateway.Addr() == mine.Address.Addr():
		return driver.ErrExists.Withf(
			"spec.network.address: %s is the gateway of jail %s: choose another address", mine.Address.Addr(), other)

	case its.Address.Addr() == mine.Gateway.Addr():
		return driver.ErrExists.Withf(
			"spec.network.address: the gateway %s is the address of jail %s: choose another network",
			mine.Gateway.Addr(), other)

	case its.Bridge != mine.Bridge && its.Address.Overlaps(mine.Address):
		return driver.ErrExists.Withf(
			"spec.network.address: the subnet overlaps the subnet of jail %s on %s: choose another subnet",
			other, its.Bridge)
	}

	return nil
}

// CheckPublished returns an error if two jails need the same port of the host.
func CheckPublished(j, other *apijail.Jail) error {
	for _, port := range j.Spec.Ports {
		if slices.ContainsFunc(other.Spec.Ports, port.Conflicts) {
			return driver.ErrExists.Withf("spec.ports: jail %s already publishes host port %d/%s: choose another hostPort",
				other.Metadata.Name, port.HostPort, port.Network())
		}
	}

	return nil
}

// checkSharedVolumes returns an error if two jails declare a volume that they cannot share.
func (h Host) checkSharedVolumes(j, other *apijail.Jail) error {
	// Jails of one application may nest volumes on Linux. There, a symlink that replaces a mount point cannot lead out
	// of the other jail's root. See hasVolumeInside.
	application := j.Metadata.Application()
	mayNest := h.Driver.OS == "linux" && application != "" && application == other.Metadata.Application()

	for _, its := range other.Spec.Volumes {
		i := slices.IndexFunc(j.Spec.Volumes, func(v apijail.Volume) bool {
			return v.Name == its.Name && v.HostPath == ""
		})

		if i < 0 || its.HostPath != "" {
			continue
		}

		mine := j.Spec.Volumes[i]
		mySize, _ := mine.Size.Bytes() // both sizes have been validated
		itsSize, _ := its.Size.Bytes()

		if mySize != itsSize {
			return driver.ErrExists.Withf(
				"spec.volumes: volume %s has size %s in jail %s, and cannot have %s here: "+
					"declare the same size, or another volume",
				its.Name, cmp.Or(its.Size, "none"), other.Metadata.Name, cmp.Or(mine.Size, "none"))
		}

		if !mayNest && (hasVolumeInside(j, mine) || hasVolumeInside(other, its)) {
			return driver.ErrExists.Withf(
				"spec.volumes: jail %s shares volume %s, so no other volume may be mounted inside it: "+
					"choose another mountPath for the inner volume",
				other.Metadata.Name, its.Name)
		}
	}

	return nil
}

// hasVolumeInside reports whether a jail mounts another volume inside the given volume. That is dangerous if two jails
// share the outer volume, because one jail could replace the other's mount point with a symlink.
func hasVolumeInside(j *apijail.Jail, outer apijail.Volume) bool {
	return slices.ContainsFunc(j.Spec.Mounts(), func(v apijail.Volume) bool {
		return strings.HasPrefix(v.MountPath, outer.MountPath+"/")
	})
}
