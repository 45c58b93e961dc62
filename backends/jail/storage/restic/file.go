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

// StoreFile backs up the named file in a directory, and returns the ID of the backup. The restic process can read the
// whole directory.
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
		return nil, &failure{message: "the list of backups is not JSON, or is too long"}
	}

	return slices.DeleteFunc(all, func(b FileBackup) bool { return !isID(b.ID) }), nil
}

// ReadFile returns the content of a file that StoreFile has stored. It fails for a file of 32 MiB or more.
func (r Repository) ReadFile(ctx context.Context, id, name string) ([]byte, error) {
	return r.run(ctx, workDir{}, "dump", "--no-lock", id, "/"+name)
}

// ForgetFiles applies retention rules to the backups with a tag, and prunes the data of the backups that it removes. A
// rule is a flag of restic forget, such as --keep-last=3.
func (r Repository) ForgetFiles(ctx context.Context, tag string, rules ...string) error {
	_, err := r.run(ctx, workDir{}, append([]string{"forget", "--quiet", "--prune", "--group-by", "", "--tag", tag}, rules...)...)

	return err
}
