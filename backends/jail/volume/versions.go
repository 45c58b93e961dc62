package volume

import (
	"context"

	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

const versionSuffix = ".version.json"

// versionRecord says what ran on a volume when its jail was deleted. It is removed with the volume.
type versionRecord struct {
	Version string `json:"version"`
}

func versionFormat() statefile.Format { return statefile.Format{Version: 1} }

// Remember records the version of a jail that leaves its volumes, for [LastVersion]. A full disk is no error, because
// a deletion may be the only way to make room.
func (t *Trials) Remember(ctx context.Context, volumes []string, version string) error {
	record := versionRecord{Version: version}

	if len(volumes) > 0 {
		t.store.savePlans(ctx)
	}

	for _, name := range volumes {
		_, _ = t.store.metadata.Update(ctx, name, func(l *metadata.Volume) { l.Used = t.store.Now().UTC() }) // only people need it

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

// LastVersion returns what [Trials.Remember] has recorded in [Options.Files], or "".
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
