package permission

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// HostSource returns the path to mount for a hostPath, with its symlinks resolved. If one of the symlinks is not safe
// to follow, HostSource returns hostPath unchanged, and the driver then refuses to mount it.
func (p Policy) HostSource(j *apijail.Jail, hostPath string) string {
	source, err := p.resolve(j, hostPath)
	if err != nil {
		return hostPath
	}

	return source
}

// resolve resolves the symlinks in a hostPath, and fails if a jail may have planted one of them. Symlinks that no jail
// could have written, such as /etc/localtime, are followed.
//
// In a directory that a jail could write to, a symlink is followed only if it leads to a regular file within that same
// directory, as certbot's symlinks do. Such a symlink gains the jail nothing, because the jail could just as well have
// put the file itself there. The files of a Git repository are an exception, because a commit can add a symlink to
// the repository's credentials, but cannot read them.
func (p Policy) resolve(j *apijail.Jail, hostPath string) (string, error) {
	lookup := rootfs.Follow(hostPath)

	leaves := func(dir string) bool {
		return !rootfs.Within(lookup.Target, dir) || !isRegular(lookup.Target) || IsInRepository(lookup.Target)
	}

	for _, link := range lookup.Symlinks {
		dirs, err := p.Writable.above(link)
		if err != nil {
			return "", err
		}

		if dir := partOfProject(j.Spec.ProjectDir, link); dir != "" {
			dirs = append(dirs, dir)
		}

		dirs = append(dirs, writableMountsAbove(j, link)...)

		isInAllowed := p.Binds(j) && rootfs.CoveredBy(path.Dir(link), p.HostPaths)

		if isInAllowed || rootfs.CoveredBy(link, p.Private) || slices.ContainsFunc(dirs, leaves) {
			return "", plantedError(hostPath, link)
		}
	}

	return lookup.Target, nil
}

// checkVia checks the symlinks that keel compose followed to find a volume's HostPath. The volume's Via field is the
// path before those symlinks were resolved. The agent must repeat the check, because only the agent knows where earlier
// jails could write.
func (p Policy) checkVia(v apijail.Volume) error {
	if v.Via == "" {
		return nil
	}

	// Pass an empty Jail, so that symlinks at the top of the project are trusted, as they are by keel compose.
	source, err := p.resolve(&apijail.Jail{}, v.Via)
	if err == nil && source != rootfs.Follow(v.HostPath).Target {
		return jailapi.Invalid.Errorf("%s no longer resolves to %s, "+
			"because a symlink has changed: try again", v.Via, v.HostPath)
	}

	return err
}

func plantedError(hostPath, link string) error {
	return jailapi.Invalid.Errorf("hostPath %s contains a symlink, %s, which a jail may have planted: "+
		"check it with ls -l, and name the real path", hostPath, link)
}

// partOfProject returns the top-level directory of a Compose project that contains the symlink
// link, such as /srv/app/data for /srv/app/data/a/link in the project /srv/app. It returns project
// for a symlink directly inside it, and "" for one outside.
//
// The caller treats that directory as writable by jails, because the project may have run earlier
// under another path or on another host.
func partOfProject(project, link string) string {
	below, isInside := strings.CutPrefix(link, project+"/")
	top, _, isDeeper := strings.Cut(below, "/")

	switch {
	case project == "" || !isInside:
		return ""
	case isDeeper:
		return project + "/" + top
	default:
		return project
	}
}

// writableMountsAbove returns the host directories that j mounts writable and that contain the
// symlink link. Such a symlink is suspect even before j first runs, because the directory may have
// been copied from one that a jail could write to.
func writableMountsAbove(j *apijail.Jail, link string) (dirs []string) {
	for _, v := range j.Spec.Volumes {
		if v.HostPath == "" || v.ReadOnly {
			continue
		}

		if dir := rootfs.Follow(v.HostPath).Target; !isSystemDir(dir) && rootfs.Within(path.Dir(link), dir) {
			dirs = append(dirs, dir)
		}
	}

	return dirs
}

// WritableAbove returns the highest directory above a local file that one of the jails mounts writable, or "". When
// called by root on Linux, it also finds the directories that earlier jails have mounted, by their extended attribute.
// It is meant for clients, which cannot read the agent's WritableDirs.
func WritableAbove(file string, jails []*apijail.Jail) (highest string) {
	var mounted []string
	for _, j := range jails {
		mounted = append(mounted, writableMountsAbove(j, file)...)
	}

	for dir := path.Dir(file); len(dir) > 1; dir = path.Dir(dir) {
		if slices.Contains(mounted, dir) || isMarkedWritable(dir) {
			highest = dir
		}
	}

	return highest
}

// MarkStateDir sets an extended attribute on the agent's state directory, so that [WritableAbove] reports it as
// writable by jails. That directory holds the roots and volumes of all jails.
func MarkStateDir(dir string) { markWritable(dir) }

// isSystemDir reports whether a directory is /, /etc or /usr. A jail that can write there controls the host anyway, so
// distrusting the symlinks in such a directory would protect nothing.
func isSystemDir(dir string) bool { return slices.Contains([]string{"/", "/etc", "/usr"}, dir) }

func isRegular(file string) bool {
	info, err := os.Lstat(file)

	return err == nil && info.Mode().IsRegular()
}

// WritableDirs records every directory of the host that any jail has been able to write to. Entries are never removed,
// because the symlinks that a jail has planted remain after the jail is deleted.
//
// WritableDirs is safe for concurrent use. A nil WritableDirs records nothing.
type WritableDirs struct {
	Files *host.Tree // the agent's state directory

	mu sync.Mutex
}

const writableFile = "/writable-dirs.json"

// writableRecord is the content of writableFile.
type writableRecord struct {
	Dirs []string `json:"dirs"`

	// Identities recognise the directories even after a rename. See volumefs.Identity.
	Identities []string `json:"identities,omitempty"`
}

func writableFormat() statefile.Format { return statefile.Format{Version: 1, MaxSize: 16 << 20} }

func (w *WritableDirs) load() (record writableRecord, err error) {
	if err := writableFormat().Load(w.Files, writableFile, &record); err != nil && !statefile.IsMissing(err) {
		return record, fmt.Errorf("%w: restore the file, or remove it to trust all symlinks outside projects", err)
	}

	return record, nil
}

// Add records that a jail can write to dir. Call it before mounting dir writable. The path must contain no symlinks.
// Regular files and system directories are not recorded.
func (w *WritableDirs) Add(ctx context.Context, dir string) error {
	if w == nil || isRegular(dir) || isSystemDir(dir) {
		return nil
	}

	markWritable(dir)

	w.mu.Lock()
	defer w.mu.Unlock()

	record, err := w.load()
	if err != nil {
		return err
	}

	identity := volumefs.Identity(dir)
	if slices.Contains(record.Dirs, dir) && slices.Contains(record.Identities, identity) {
		return nil
	}

	record.Dirs = append(record.Dirs, dir)
	record.Identities = append(record.Identities, identity)

	return writableFormat().Save(ctx, w.Files, writableFile, record, host.Attr{Private: true})
}

// above returns those ancestor directories of link that some jail has been able to write to. It
// also recognises such a directory after a rename, and a copy that has kept Keel's extended
// attribute.
func (w *WritableDirs) above(link string) (dirs []string, _ error) {
	if w == nil {
		return nil, nil
	}

	record, err := w.load()

	for dir := path.Dir(link); len(dir) > 1; dir = path.Dir(dir) {
		identity := volumefs.Identity(dir)
		wasRenamed := identity != "" && slices.Contains(record.Identities, identity)

		if wasRenamed || isMarkedWritable(dir) || slices.Contains(record.Dirs, dir) {
			dirs = append(dirs, dir)
		}
	}

	return dirs, err
}
