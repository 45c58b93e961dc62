package restic

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/moby/sys/mountinfo"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/confined"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/host"
)

// queryTimeout limits the commands that transfer no data of a volume.
const queryTimeout = 3 * time.Minute

// A Repository runs restic for one Config.
type Repository struct {
	Config Config

	// Cache is a private cache directory for this repository alone, or "" for no cache. The cache is only used in a
	// sandbox, because restic builds the cache path from the repository's ID, and a forged ID could point anywhere.
	Cache string

	// LostHosts names the hosts that were declared lost. Their exclusive locks on the repository are stale, and may be
	// removed.
	LostHosts []string

	base confined.Sandbox // only tests add shares to this sandbox
}

// Create initializes the repository, unless it already exists.
//
// The caller must prevent concurrent calls, because restic cannot lock a repository that does not exist yet. If several
// hosts create it at the same time, they all succeed, but leave keys that do not match the repository's configuration.
func (r Repository) Create(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	if dir := r.Config.LocalPath(); dir != "" {
		fstab, _ := os.ReadFile("/etc/fstab") // the host may have no fstab
		if awaitsMount(dir, string(fstab)) {
			return &failure{message: "the file system that /etc/fstab lists for the repository is not mounted: " +
				"mount it first"}
		}

		if err := checkNotNested(dir); err != nil {
			return err
		}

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

// awaitsMount reports whether dir is on a file system that is listed in fstab(5), but is not mounted.
func awaitsMount(dir, fstab string) bool {
	for line := range strings.Lines(fstab) {
		fields := strings.Fields(line)
		if len(fields) < 2 || strings.HasPrefix(fields[0], "#") {
			continue
		}

		point := filepath.Clean(strings.ReplaceAll(fields[1], `\040`, " "))
		if !strings.HasPrefix(dir+"/", point+"/") {
			continue
		}

		if isMounted, _ := mountinfo.Mounted(point); !isMounted { // the mount point may not exist
			return true
		}
	}

	return false
}

// Store backs up a directory, and tags the backup with the fields of the given Backup. The directory must not change
// meanwhile, unless Backup.Live is set. Store returns the ID of the backup and the total size of the files. It refuses
// a directory that Restore could not restore.
func (r Repository) Store(ctx context.Context, dir string, b Backup) (id string, size int64, err error) {
	survey, err := filework.Examine(ctx, dir)
	if err != nil {
		return "", 0, err
	}

	if err := r.checkRestorable(ctx, dir, survey); err != nil {
		return "", 0, err
	}

	b.Holes = survey.Holes

	// The survey includes the excluded files, and a restore must not ask for their space.
	if len(b.Exclude) == 0 {
		b.Data = survey.Data
	}

	var liveSince time.Time
	if b.Live {
		liveSince = time.Now() //nolint:forbidigo // must match the kernel's time stamps
	}

	err = addNote(ctx, dir, len(b.Exclude) > 0, func(work workDir, note string) (err error) {
		b.Note = note

		work.liveSince = liveSince

		id, size, err = r.backUp(ctx, work, r.storeArguments(work, b))

		// If a repair has removed data of the parent from the index, restic stores what it can again, but reports an
		// incomplete backup.
		if f, ok := errors.AsType[*failure](err); ok && f.status == exitIncomplete && b.Parent != "" {
			if r.lacksData(ctx, b.Parent) {
				b.Parent = ""
			}

			id, size, err = r.backUp(ctx, work, r.storeArguments(work, b))
		}

		return err
	})

	return id, size, err
}

func (r Repository) storeArguments(work workDir, b Backup) (args []string) {
	switch {
	case b.Parent == "":
		args = append(b.arguments(), "--force", ".")
	case b.Live:
		args = append(b.arguments(), "--parent", b.Parent, ".")
	default:
		args = append(b.arguments(), "--parent", b.Parent, "--ignore-inode", ".")
	}

	if work.extra != "" {
		args = append(args, "/"+b.Note)
	}

	_, inside := r.sandbox(work)

	return append(args, excludeOptions(inside, b.Exclude)...)
}

// excludeOptions returns restic's options for the patterns of a volume that restic sees at dir. restic matches
// patterns against absolute paths, so the directories above the volume must not take part.
func excludeOptions(dir string, patterns []string) (options []string) {
	for _, pattern := range append([]string{"/" + volumefs.StagingDir}, patterns...) {
		if !strings.HasPrefix(pattern, "/") {
			pattern = "**/" + pattern
		}

		options = append(options, "--exclude="+filepath.Join(literal(dir), pattern))
	}

	return options
}

// literal returns the pattern of restic that matches a path.
func literal(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

func (r Repository) backUp(ctx context.Context, work workDir, args []string) (id string, size int64, err error) {
	out, err := r.run(ctx, work, args...)

	var summary struct {
		ID   string `json:"snapshot_id"`
		Size int64  `json:"total_bytes_processed"`
	}

	for line := range bytes.Lines(out) {
		_ = json.Unmarshal(line, &summary) // only the last line has these keys
	}

	hasID := isID(summary.ID)

	// If restic cannot read some files, it stores a backup without them. Remove that incomplete backup.
	f, ok := errors.AsType[*failure](err)
	if ok && f.status == exitIncomplete && hasID {
		if !work.liveSince.IsZero() && r.lacksOnlyDeletedFiles(work, f.stderr) {
			return summary.ID, summary.Size, nil
		}

		_, forgetErr := r.run(ctx, workDir{}, "forget", summary.ID)
		err = errors.Join(err, forgetErr)
	}

	if err == nil && !hasID {
		err = &failure{message: "it has not reported a backup: " + InstallHint}
	}

	return summary.ID, summary.Size, err
}

// lacksOnlyDeletedFiles reports whether all files that a backup could not read, according to restic's error output, have
// been deleted or replaced since work.liveSince. It looks at the files itself, because restic 0.14 often omits the
// cause of an error.
func (r Repository) lacksOnlyDeletedFiles(work workDir, stderr string) bool {
	root, err := os.OpenRoot(work.path)
	if err != nil || len(stderr) >= maxOutput {
		return false
	}
	defer root.Close() //nolint:errcheck // read-only

	_, inside := r.sandbox(work)
	deleted := 0

	for line := range strings.Lines(stderr) {
		var problem struct {
			Item string `json:"item"`
		}

		if json.Unmarshal([]byte(line), &problem) != nil || problem.Item == "" {
			continue // the summary
		}

		info, err := root.Lstat(strings.TrimPrefix(problem.Item, strings.TrimSuffix(inside, "/")+"/"))

		// A name that is not UTF-8 has lost bytes in JSON, so it would never be found.
		isDeleted := errors.Is(err, fs.ErrNotExist) && !strings.ContainsRune(problem.Item, utf8.RuneError)
		isReplaced := err == nil && host.ChangeTime(info).After(work.liveSince)

		if !isDeleted && !isReplaced {
			return false
		}

		deleted++
	}

	return deleted > 0
}

// isEmpty reports whether a directory is empty. It ignores sockets, because restic skips them.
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

// Forget removes the backups with the given IDs, up to 5000 in one call. If the prune argument is set, it also deletes
// all data that no backup needs any more, which is slow.
func (r Repository) Forget(ctx context.Context, ids []string, prune bool) error {
	const maxIDs = 5000 // must fit on a command line; the next retention removes the rest

	if len(ids) == 0 {
		return nil
	}

	args := append([]string{"forget", "--quiet"}, ids[:min(len(ids), maxIDs)]...)
	if prune {
		args = append(args, "--prune")
	}

	_, err := r.run(ctx, workDir{}, args...)

	return r.explainLoss(ctx, err)
}

// List returns the backups of all volumes with the given name, oldest first. For [jailapi.AllVolumes], it returns the
// backups of every volume. If some backups are unreadable, List returns the others together with an error.
func (r Repository) List(ctx context.Context, volume string) ([]Backup, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	args := []string{"snapshots", "--json", "--no-lock"}
	if volume != jailapi.AllVolumes {
		args = append(args, "--tag", volumeTag+volume)
	}

	out, err := r.run(ctx, workDir{}, args...)
	if isWarning(err) {
		out, err = r.run(ctx, workDir{}, args...) // another host may have been removing a backup
	}

	switch {
	case isWarning(err):
		err = fmt.Errorf("%w: restore another backup by its ID, or delete the damaged backup from snapshots/ in "+
			"the repository", err)
	case err != nil:
		return nil, err
	}

	var listed []struct {
		ID   string    `json:"id"`
		Host string    `json:"hostname"`
		Time time.Time `json:"time"`
		Tags []string  `json:"tags"`
	}

	if json.Unmarshal(out, &listed) != nil {
		return nil, &failure{message: "the list of backups is not JSON, or is too long"}
	}

	var backups []Backup
	for _, entry := range listed {
		backup := Backup{
			ID:      entry.ID,
			Host:    entry.Host,
			Created: entry.Time.UTC(),
			Root:    RootDir{Mode: 0o700},
		}

		backup.readTags(entry.Tags)

		if volume != jailapi.AllVolumes {
			backup.Volume = volume
		}

		if isID(backup.ID) && backup.Volume != "" {
			backups = append(backups, backup)
		}
	}

	slices.SortStableFunc(backups, func(a, b Backup) int { return a.Created.Compare(b.Created) })

	return backups, err
}

func isWarning(err error) bool {
	f, ok := errors.AsType[*failure](err)

	return ok && f.status == 0 && f.stderr != ""
}
