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
	"github.com/tlspu/keel/core/host"
)

// queryTimeout limits the commands that transfer no data of a volume.
const queryTimeout = 3 * time.Minute

// The tags of a backup begin with these.
const (
	volumeTag = "keel-volume="
	seriesTag = "keel-series="
	rootTag   = "keel-top="
)

// restic refuses to store nothing, so the backup of an empty volume has a tag, and a file in place of its content.
const (
	emptyTag    = "keel-empty"
	placeholder = ".keel-empty"
)

// A Repository runs restic for one Config.
type Repository struct{ Config Config }

// A RootDir has the attributes of a volume's own directory. restic only stores what is in it.
type RootDir struct {
	UID  int
	GID  int
	Mode fs.FileMode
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

	_, err := r.run(ctx, "/", "init")

	// The exit code is 1, as for other failures. These messages are the same from restic 0.14 to 0.19.
	if says(err, "already initialized", "config file already exists") {
		return nil
	}

	return err
}

// Store backs up a directory that does not change, and describes it as b. It returns the ID, and the size of
// the files.
func (r Repository) Store(ctx context.Context, dir string, b Backup) (id string, size int64, err error) {
	root := fmt.Sprintf("%d:%d:%o", b.Root.UID, b.Root.GID, uint32(b.Root.Mode))

	args := []string{
		"backup", "--json", "--quiet",
		"--host", b.Host,
		"--time", b.Created.UTC().Format(time.DateTime),
		"--tag", volumeTag + b.Volume,
		"--tag", seriesTag + b.Series,
		"--tag", rootTag + root,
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

	out, err := r.run(ctx, dir, args...)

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
		_, forgetErr := r.run(ctx, "/", "forget", summary.ID)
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

	_, err := r.run(ctx, "/", args...)

	return err
}

// List returns the backups of all volumes with a name, the oldest first.
func (r Repository) List(ctx context.Context, volume string) ([]Backup, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	out, err := r.run(ctx, "/", "snapshots", "--json", "--no-lock", "--tag", volumeTag+volume)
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

		var root RootDir
		if _, err := fmt.Sscanf(tag, rootTag+"%d:%d:%o", &root.UID, &root.GID, &root.Mode); err == nil {
			b.Root = root
		}
	}
}

// Read calls extract with a backup as a tar archive, which is only complete if Read succeeds. restic restore
// is not used, because it would write what a repository tells it to as root.
func (r Repository) Read(ctx context.Context, id string, extract func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	archive, output := io.Pipe()
	dumped := make(chan error, 1)

	go func() {
		err := r.stream(ctx, "/", output, "dump", "--no-lock", "--archive", "tar", id, "/")
		dumped <- err
		_ = output.Close()
	}()

	extractErr := extract(archive)
	if extractErr != nil {
		cancel()
	}

	_, _ = io.Copy(io.Discard, archive)

	// If restic has failed by itself, that explains the bad archive.
	err := <-dumped
	if extractErr != nil && !errors.Is(err, ErrFailed) {
		return extractErr
	}

	return err
}
