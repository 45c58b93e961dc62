package volume

import (
	"context"

	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

const versionSuffix = ".version.json"

// versionRecord stores which version of a jail last ran on a volume before the jail was deleted. The record is removed
// with the volume.
type versionRecord struct {
	Version string `json:"version"`
}

func versionFormat() statefile.Format { return statefile.Format{Version: 1} }

// Remember records which version of a jail last used the volumes, so that [LastVersion] can return it later. Call it
// when the jail is being deleted. A full disk is not an error, because deleting the jail may be the only way to make
// room.
func (t *Trials) Remember(ctx context.Context, volumes []string, version string) error {
	record := versionRecord{Version: version}

	if len(volumes) > 0 {
		t.store.savePlans(ctx)
	}

	for _, name := range volumes {
		_, _ = t.store.metadata.Update(ctx, name, func(l *metadata.Volume) { l.Used = t.store.Now().UTC() }) // only informational

		err := versionFormat().Save(ctx, t.store.Files, name+versionSuffix, record, host.Attr{Private: true})
		if host.IsNoSpace(err) {
			err = t.store.records().forgetVersion(name)
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// LastVersion returns the version that [Trials.Remember] has recorded for a volume, or "" if there is none. Pass the
// same tree as in [Options.Files].
func LastVersion(files *host.Tree, volume string) (string, error) {
	var record versionRecord

	err := versionFormat().Load(files, volume+versionSuffix, &record)
	if statefile.IsMissing(err) {
		return "", nil
	}

	return record.Version, err
}

func (r recordFiles) forgetVersion(volume string) error {
	return versionFormat().Remove(r.files, volume+versionSuffix)
}
