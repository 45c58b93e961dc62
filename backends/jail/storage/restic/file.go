package restic

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"
)

// A FileBackup is a restic snapshot of one small file, such as the control plane's archive.
type FileBackup struct {
	ID      string    `json:"id"`
	Host    string    `json:"hostname"`
	Created time.Time `json:"time"`
	Tags    []string  `json:"tags"`
}

// StoreFile backs up a file of a directory, and returns the ID. restic can read the whole directory.
func (r Repository) StoreFile(ctx context.Context, dir, name string, tags []string) (string, error) {
	id, _, err := r.backUp(ctx, workDir{path: dir}, []string{"backup", "--json", "--quiet", "--force", "--tag", strings.Join(tags, ","), name})

	return id, err
}

// ListFiles returns the backups with a tag.
func (r Repository) ListFiles(ctx context.Context, tag string) (all []FileBackup, err error) {
	out, err := r.run(ctx, workDir{}, "snapshots", "--json", "--no-lock", "--tag", tag)
	if err != nil {
		return nil, err
	}

	if json.Unmarshal(out, &all) != nil {
		return nil, &failure{message: "its list of backups is not JSON, or is too long"}
	}

	return slices.DeleteFunc(all, func(b FileBackup) bool { return !isID(b.ID) }), nil
}

// ReadFile returns what StoreFile has stored. It fails from 32 MiB.
func (r Repository) ReadFile(ctx context.Context, id, name string) ([]byte, error) {
	return r.run(ctx, workDir{}, "dump", "--no-lock", id, "/"+name)
}

// ForgetFiles removes the backups with a tag that no rule keeps, and their data. A rule is a flag such as --keep-last=3.
func (r Repository) ForgetFiles(ctx context.Context, tag string, rules ...string) error {
	_, err := r.run(ctx, workDir{}, append([]string{"forget", "--quiet", "--prune", "--group-by", "", "--tag", tag}, rules...)...)

	return err
}
