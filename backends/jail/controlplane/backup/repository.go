package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/core/host"
)

const (
	fileName = "cluster.backup"

	kindTag     = "keel-controlplane"
	clusterTag  = "keel-cluster="
	eraTag      = "keel-era=%d"
	revisionTag = "keel-revision=%d"

	// timeout limits the duration of each operation on a Repository.
	timeout = 5 * time.Minute
)

// A Version says which state of a cluster a backup holds. Backups are ordered by Version and not by time, because
// clocks can be wrong.
type Version struct {
	Cluster  string // the fingerprint of the cluster's CA
	Era      int64  // see state.Meta
	Revision uint64
}

// series returns the comma-separated restic tags for v's cluster and era. The era is a number that
// increases each time the control plane is restored from a backup.
func (v Version) series() string { return clusterTag + v.Cluster + "," + fmt.Sprintf(eraTag, v.Era) }

// An Entry is one backup in a Repository.
type Entry struct {
	restic.FileBackup
	Version
}

// A Repository is a restic repository that holds the backups of control planes.
type Repository struct {
	// Credentials is the path of a private file with NAME=VALUE lines for restic. It is read for each operation, so
	// a correction needs no restart.
	Credentials string
}

func (r Repository) use(ctx context.Context, f func(context.Context, restic.Repository) error) error {
	variables, err := dns01.LoadFile(ctx, r.Credentials)
	if err != nil {
		return fmt.Errorf("backup-credentials: %w", err)
	}

	data := apijail.SecretData{}
	for name, value := range variables {
		data[name] = []byte(value)
	}

	config, err := restic.ParseConfig(data)
	if err != nil {
		return fmt.Errorf("backup-credentials: %s %w", r.Credentials, err)
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	return f(ctx, restic.Repository{Config: config})
}

// List returns the backups of all clusters, sorted by [Version]. The latest backup of each cluster comes last.
func (r Repository) List(ctx context.Context) (entries []Entry, err error) {
	err = r.use(ctx, func(ctx context.Context, repository restic.Repository) error {
		all, err := repository.ListFiles(ctx, kindTag)
		for _, listed := range all {
			entries = append(entries, newEntry(listed))
		}

		return err
	})

	slices.SortFunc(entries, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(a.Era, b.Era), cmp.Compare(a.Revision, b.Revision))
	})

	return entries, err
}

func newEntry(listed restic.FileBackup) Entry {
	entry := Entry{FileBackup: listed}

	// Try every format on every tag. Each format matches only one tag, so the errors are expected.
	for _, tag := range listed.Tags {
		_, _ = fmt.Sscanf(tag, clusterTag+"%s", &entry.Cluster)
		_, _ = fmt.Sscanf(tag, eraTag, &entry.Era)
		_, _ = fmt.Sscanf(tag, revisionTag, &entry.Revision)
	}

	return entry
}

// ListOrCreate is like [Repository.List], but creates the repository if it does not exist.
func (r Repository) ListOrCreate(ctx context.Context) ([]Entry, error) {
	entries, err := r.List(ctx)
	if !errors.Is(err, restic.ErrMissing) {
		return entries, err
	}

	err = r.use(ctx, func(ctx context.Context, repository restic.Repository) error { return repository.Create(ctx) })
	if err != nil {
		return nil, err
	}

	return r.List(ctx) // another control plane may have created it first
}

// Read returns the archive in the backup with the given ID.
func (r Repository) Read(ctx context.Context, id string) (archive Archive, err error) {
	err = r.use(ctx, func(ctx context.Context, repository restic.Repository) error {
		data, err := repository.ReadFile(ctx, id, fileName)
		if err == nil {
			archive, err = Decode(data)
		}

		return err
	})

	return archive, err
}

// Save stores an archive as a new backup, and returns the backup's ID. It passes the archive to restic through a
// temporary file below stateDir.
func (r Repository) Save(ctx context.Context, stateDir string, archive Archive, version Version) (id string, err error) {
	const outbox = "/backup"

	data, err := archive.Encode()
	if err != nil {
		return "", err
	}

	files, err := host.OpenTree(stateDir)
	if err != nil {
		return "", err
	}
	defer files.Close()            //nolint:errcheck // all writes are complete
	defer files.RemoveFlat(outbox) //nolint:errcheck // the file is private, and the next backup replaces it

	if _, err := files.Mkdir(outbox, 0o700); err != nil {
		return "", err
	}

	if _, err := files.Put(ctx, outbox+"/"+fileName, bytes.NewReader(data), host.Attr{Private: true}); err != nil {
		return "", err
	}

	tags := []string{kindTag, version.series(), fmt.Sprintf(revisionTag, version.Revision)}

	err = r.use(ctx, func(ctx context.Context, repository restic.Repository) error {
		id, err = repository.StoreFile(ctx, stateDir+outbox, fileName, tags)
		return err
	})

	return id, err
}

// Prune deletes old backups of the control plane. It keeps the last 30, plus 24 hourly and 30 daily
// ones. It only touches backups with the same cluster and restore counter (Era) as version, so that
// a control plane which was restored as a test cannot delete the real one's backups.
func (r Repository) Prune(ctx context.Context, version Version) error {
	return r.keepOnly(ctx, version, "--keep-last=30", "--keep-hourly=24", "--keep-daily=30")
}

func (r Repository) keepOnly(ctx context.Context, version Version, rules ...string) error {
	return r.use(ctx, func(ctx context.Context, repository restic.Repository) error {
		return repository.ForgetFiles(ctx, version.series(), rules...)
	})
}

// Choose picks the backup to restore from the result of [Repository.List]. It returns the entry whose ID begins with
// id, or the latest entry if id is empty. It fails if the choice is ambiguous.
func Choose(entries []Entry, id string) (Entry, error) {
	matches := slices.DeleteFunc(slices.Clone(entries), func(entry Entry) bool { return !strings.HasPrefix(entry.ID, id) })
	if len(matches) == 0 {
		return Entry{}, errors.New("the repository has no such backup of a control plane: see keel cluster backups")
	}

	latest := matches[len(matches)-1]
	if matches[0].Cluster != latest.Cluster || (id != "" && len(matches) > 1) {
		return Entry{}, errors.New(
			"several clusters or backups match: specify the ID of one backup from keel cluster backups")
	}

	// The highest era is not always the right one. If an earlier era has made backups after the highest era began, the
	// original control plane was never replaced, and the highest era may be a restore drill.
	successor := matches[slices.IndexFunc(matches, func(entry Entry) bool { return entry.Era == latest.Era })]

	for _, entry := range matches {
		if entry.Era < latest.Era && entry.Created.After(successor.Created) {
			return Entry{}, fmt.Errorf("the hosts %q and %q have both backed up this cluster: "+
				"specify the ID of one backup from keel cluster backups",
				entry.Host, latest.Host)
		}
	}

	return latest, nil
}

// Latest returns the latest entry of a cluster in the result of [Repository.List], or the zero value.
func Latest(entries []Entry, cluster string) (latest Entry) {
	for _, entry := range entries {
		if entry.Cluster == cluster {
			latest = entry
		}
	}

	return latest
}
