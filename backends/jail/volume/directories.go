package volume

import (
	"cmp"
	"context"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// CheckSource fails if an existing volume keeps its data in a different directory than the given declaration would
// mount, for example after its hostPath was changed. Backups would then miss what the jail writes.
func CheckSource(v apijail.Volume, dataset string, all map[string]driver.Dataset) error {
	existing, exists := all[dataset]
	if !v.IsManaged() || !exists || existing.Unknown != "" || existing.HostPath == v.HostPath {
		return nil
	}

	return driver.ErrExists.Withf("volume %s has its data in %s: choose another name, "+
		"or delete the existing volume with keel volume rm",
		v.Name, cmp.Or(existing.HostPath, "the agent's state directory"))
}

// CheckDirectories fails if two jails declare the same volume with different hostPaths, or if an update trial of one
// jail could roll back a host directory that the other jail uses.
func CheckDirectories(j, other *apijail.Jail) error {
	for _, mine := range j.Spec.Volumes {
		for _, its := range other.Spec.Volumes {
			sameVolume := mine.Name == its.Name && mine.IsManaged() && its.IsManaged()
			if sameVolume && mine.HostPath != its.HostPath {
				return driver.ErrExists.Withf("spec.volumes: volume %s has another hostPath in jail %s: choose another name",
					mine.Name, other.Metadata.Name)
			}

			overlap := mine.HostPath != "" && its.HostPath != "" && rootfs.Overlap(mine.HostPath, its.HostPath)
			onTrial := (mine.IsSnapshotted() && j.Spec.UpdateTrial != nil) || (its.IsSnapshotted() && other.Spec.UpdateTrial != nil)

			if overlap && onTrial {
				return driver.ErrExists.Withf("spec.volumes: jail %s mounts %s, and an updateTrial could roll back "+
					"files that both jails use: separate the directories, or remove the updateTrial",
					other.Metadata.Name, its.HostPath)
			}
		}
	}

	return nil
}

// withContent calls the given function with the directory that contains the files of a dataset.
func (s *store) withContent(ctx context.Context, dataset string, use func(dir string) error) error {
	// A volume that is a file system of its own looks empty until it is mounted.
	if s.Driver.Serial != nil {
		if err := s.Driver.Datasets.Mount(ctx, dataset); err != nil {
			return err
		}
	}

	if s.Driver.Directories == nil {
		return use(s.Driver.Datasets.Path(dataset))
	}

	return s.Driver.Directories.Open(dataset, use)
}

// CheckAdoptions validates where the volumes of j keep their data. An existing volume must still be
// in its declared directory. A hostPath that is declared as managed must be a directory that the
// driver can use as a volume, with snapshots and backups. directories is nil if the driver does not
// support that.
func CheckAdoptions(j *apijail.Jail, pool string, all map[string]driver.Dataset, directories driver.Directories) error {
	for _, v := range j.Spec.Volumes {
		if err := CheckSource(v, Dataset(pool, v.Name), all); err != nil {
			return err
		}

		if !v.Managed {
			continue
		}

		if directories == nil {
			return jailapi.Invalid.Errorf("spec.volumes: only Linux can manage hostPath %s: use a volume", v.HostPath)
		}

		if err := directories.Check(v.HostPath); err != nil {
			return jailapi.Invalid.Errorf("spec.volumes: %v", err)
		}
	}

	return nil
}
