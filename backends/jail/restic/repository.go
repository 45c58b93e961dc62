package restic

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/confined"
	"github.com/tlspu/keel/backends/jail/filework"
	"github.com/tlspu/keel/core/host"
)

// queryTimeout limits the commands that transfer no data of a volume.
const queryTimeout = 3 * time.Minute

// The tags of a backup begin with these.
const (
	volumeTag = "keel-volume="
	seriesTag = "keel-series="
	sizeTag   = "keel-size="
	rootTag   = "keel-top="
	xattrTag  = "keel-xattrs="
)

// restic refuses to store nothing, so the backup of an empty volume has a tag, and a file in place of its content.
const (
	emptyTag    = "keel-empty"
	placeholder = ".keel-empty"
)

// A Repository runs restic for one Config.
type Repository struct {
	Config Config

	base confined.Sandbox // only tests add to it
}

// A RootDir has the attributes of a volume's own directory. restic only stores what is in it.
type RootDir struct {
	UID    int
	GID    int
	Mode   fs.FileMode
	Xattrs string // see volumefs.Xattrs
}

// A Backup is what restic calls a snapshot.
type Backup struct {
	ID      string
	Volume  string
	Series  string // distinguishes the volume from others with its name
	Host    string
	Created time.Time
	Root    RootDir
	Empty   bool // the volume had no content; Store ignores this

	// Data and Holes are those of a volumefs.Survey. Store ignores them.
	Data  int64
	Holes int64

	// Parent is only for Store. It is the ID of an earlier backup, if all files that have changed since then have
	// another size or modification time. Without it, all files are read.
	Parent string
}

// Create makes the repository, unless it exists.
//
// restic does not lock a location that has no repository yet. Hosts that create one at the same time all succeed,
// and leave keys that do not fit its configuration.
func (r Repository) Create(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	if dir := r.Config.LocalPath(); dir != "" {
		if err := os.MkdirAll(dir, 0o700); err != nil { //nolint:forbidigo // as restic would, outside a sandbox
			return &failure{message: r.Config.redact(err.Error())}
		}
	}

	_, err := r.run(ctx, workDir{}, "init")

	// The exit code is 1, as for other failures. These messages are the same from restic 0.14 to 0.19.
	if says(err, "already initialized", "config file already exists") {
		return nil
	}

	return err
}

// Store backs up a directory that does not change, and describes it as b. It returns the ID, and the size of
// the files. It refuses files that Restore could not bring back.
func (r Repository) Store(ctx context.Context, dir string, b Backup) (id string, size int64, err error) {
	survey, err := filework.Examine(ctx, dir)
	if err != nil {
		return "", 0, err
	}

	if err := r.checkRestorable(ctx, dir, survey); err != nil {
		return "", 0, err
	}

	root := fmt.Sprintf("%d:%d:%o", b.Root.UID, b.Root.GID, uint32(b.Root.Mode))

	args := []string{
		"backup", "--json", "--quiet",
		"--host", b.Host,
		"--time", b.Created.UTC().Format(time.DateTime),
		"--tag", volumeTag + b.Volume,
		"--tag", seriesTag + b.Series,
		"--tag", rootTag + root,
		"--tag", fmt.Sprintf(sizeTag+"%d:%d", survey.Data, survey.Holes),
	}

	if b.Root.Xattrs != "" {
		args = append(args, "--tag", xattrTag+b.Root.Xattrs)
	}

	empty, err := isEmpty(dir)
	if err != nil {
		return "", 0, err
	}

	if empty {
		temporary, err := host.OpenTree(os.TempDir())
		if err != nil {
			return "", 0, err
		}
		defer temporary.Close() //nolint:errcheck // its writes are complete

		name := "keel-backup-" + rand.Text()
		if _, err := temporary.Mkdir(name, 0o700); err != nil {
			return "", 0, err
		}
		defer temporary.RemoveFlat(name) //nolint:errcheck // it takes no space

		_, err = temporary.Put(ctx, name+"/"+placeholder, strings.NewReader(""), host.Attr{Private: true})
		if err != nil {
			return "", 0, err
		}

		dir = filepath.Join(os.TempDir(), name)
		args = append(args, "--tag", emptyTag)
	}

	if b.Parent == "" {
		args = append(args, "--force", ".")
	} else {
		args = append(args, "--parent", b.Parent, "--ignore-inode", ".")
	}

	out, err := r.run(ctx, workDir{path: dir}, args...)

	var summary struct {
		ID   string `json:"snapshot_id"`
		Size int64  `json:"total_bytes_processed"`
	}

	for line := range bytes.Lines(out) {
		_ = json.Unmarshal(line, &summary) // only the last has these keys
	}

	hasID := isID(summary.ID)

	// restic keeps a backup that lacks the files that it could not read.
	f, ok := errors.AsType[*failure](err)
	if ok && f.status == exitIncomplete && hasID {
		_, forgetErr := r.run(ctx, workDir{}, "forget", summary.ID)
		err = errors.Join(err, forgetErr)
	}

	if err == nil && !hasID {
		err = &failure{message: "it has not reported a backup: " + InstallHint}
	}

	return summary.ID, summary.Size, err
}

// isEmpty reports whether a directory has nothing but sockets, which restic skips.
func isEmpty(dir string) (bool, error) {
	file, err := os.Open(dir)
	if err != nil {
		return false, err
	}
	defer file.Close() //nolint:errcheck // read-only

	for {
		entries, err := file.ReadDir(1)
		if errors.Is(err, io.EOF) {
			return true, nil
		}

		if err != nil || entries[0].Type() != fs.ModeSocket {
			return false, err
		}
	}
}

func isID(text string) bool {
	return regexp.MustCompile(`^[0-9a-f]{8,64}$`).MatchString(text)
}

// Forget removes the backups of one series that a retention does not keep, and their data.
func (r Repository) Forget(ctx context.Context, series string, keep apijail.Retention) error {
	if keep == (apijail.Retention{}) {
		return nil
	}

	args := []string{"forget", "--quiet", "--prune", "--group-by", "", "--tag", seriesTag + series}
	for rule, count := range keep.Rules {
		args = append(args, "--keep-"+rule, strconv.Itoa(count))
	}

	_, err := r.run(ctx, workDir{}, args...)

	return err
}

// List returns the backups of all volumes with a name, the oldest first.
func (r Repository) List(ctx context.Context, volume string) ([]Backup, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	out, err := r.run(ctx, workDir{}, "snapshots", "--json", "--no-lock", "--tag", volumeTag+volume)
	if err != nil {
		return nil, err
	}

	var listed []struct {
		ID   string    `json:"id"`
		Host string    `json:"hostname"`
		Time time.Time `json:"time"`
		Tags []string  `json:"tags"`
	}

	if json.Unmarshal(out, &listed) != nil {
		return nil, &failure{message: "its list of backups is not JSON, or is too long"}
	}

	var backups []Backup
	for _, entry := range listed {
		backup := Backup{
			ID:      entry.ID,
			Volume:  volume,
			Host:    entry.Host,
			Created: entry.Time.UTC(),
			Root:    RootDir{Mode: 0o700},
		}

		backup.readTags(entry.Tags)

		if isID(backup.ID) {
			backups = append(backups, backup)
		}
	}

	slices.SortStableFunc(backups, func(a, b Backup) int { return a.Created.Compare(b.Created) })

	return backups, nil
}

func (b *Backup) readTags(tags []string) {
	b.Empty = slices.Contains(tags, emptyTag)

	for _, tag := range tags {
		if series, ok := strings.CutPrefix(tag, seriesTag); ok {
			b.Series = series
		}

		_, _ = fmt.Sscanf(tag, sizeTag+"%d:%d", &b.Data, &b.Holes) // it may be another tag

		if xattrs, ok := strings.CutPrefix(tag, xattrTag); ok {
			b.Root.Xattrs = xattrs
		}

		root := b.Root
		if _, err := fmt.Sscanf(tag, rootTag+"%d:%d:%o", &root.UID, &root.GID, &root.Mode); err == nil {
			b.Root = root
		}
	}
}
