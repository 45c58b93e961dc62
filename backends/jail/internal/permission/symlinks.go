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

// HostSource returns what is mounted for a hostPath: the path without its symlinks. If one of those must not be
// followed, it returns the path as it is, which a driver refuses.
func (p Policy) HostSource(j *apijail.Jail, hostPath string) string {
	source, err := p.resolve(j, hostPath)
	if err != nil {
		return hostPath
	}

	return source
}

// resolve follows the symlinks that no jail could have planted, such as /etc/localtime. In a directory that a jail
// could write to, it only follows those to a file in that directory, as certbot makes them. The jail could as well
// have put the file itself there.
func (p Policy) resolve(j *apijail.Jail, hostPath string) (string, error) {
	lookup := rootfs.Follow(hostPath)

	for _, link := range lookup.Symlinks {
		dirs, err := p.Writable.above(link)
		if err != nil {
			return "", err
		}

		if dir := partOfProject(j.Spec.ProjectDir, link); dir != "" {
			dirs = append(dirs, dir)
		}

		dirs = append(dirs, writableMountsAbove(j, link)...)

		leaves := func(dir string) bool { return !rootfs.Within(lookup.Target, dir) || !isRegular(lookup.Target) }
		isInAllowed := p.Binds(j) && rootfs.CoveredBy(path.Dir(link), p.HostPaths)

		if isInAllowed || rootfs.CoveredBy(link, p.Private) || slices.ContainsFunc(dirs, leaves) {
			return "", plantedError(hostPath, link)
		}
	}

	return lookup.Target, nil
}

// checkVia refuses what keel compose has found behind a symlink, because only the agent knows where earlier jails
// could write.
func (p Policy) checkVia(v apijail.Volume) error {
	if v.Via == "" {
		return nil
	}

	// It trusts what is at the top of a project, as keel compose does.
	source, err := p.resolve(&apijail.Jail{}, v.Via)
	if err == nil && source != rootfs.Follow(v.HostPath).Target {
		return jailapi.Invalid.Errorf("%s no longer leads to %s: try again", v.Via, v.HostPath)
	}

	return err
}

func plantedError(hostPath, link string) error {
	return jailapi.Invalid.Errorf("hostPath %s contains a symlink, %s, which a jail may have planted: "+
		"check it with ls -l, and name the real path", hostPath, link)
}

// partOfProject returns the directory at the top of a project that has a symlink, or the project itself, or "".
// A project may have been moved, or have run elsewhere, so WritableDirs need not know of it.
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

// writableMountsAbove returns the directories that contain a symlink, and that a jail mounts writable. WritableDirs
// does not know them before their first mount, but they may be copies of what that jail has written elsewhere.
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

// WritableAbove returns the highest directory above a file of this host that one of the jails mounts writable, or "".
// On Linux, root also finds the directories of earlier jails. It is for a client, which cannot read WritableDirs.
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

// MarkStateDir lets [WritableAbove] find the agent's state directory, which holds the roots and volumes of all jails.
func MarkStateDir(dir string) { markWritable(dir) }

// isSystemDir reports whether a jail that can write to a directory is the host's root anyway.
func isSystemDir(dir string) bool { return slices.Contains([]string{"/", "/etc", "/usr"}, dir) }

func isRegular(file string) bool {
	info, err := os.Lstat(file)

	return err == nil && info.Mode().IsRegular()
}

// WritableDirs records the directories of the host that a jail could ever write to. Its symlinks outlast that jail.
// It is safe for concurrent use, and a nil one records nothing.
type WritableDirs struct {
	Files *host.Tree // the agent's state directory

	mu sync.Mutex
}

const writableFile = "/writable-dirs.json"

// writableRecord is the content of writableFile.
type writableRecord struct {
	Dirs []string `json:"dirs"`

	// Identities recognise them after a rename. See volumefs.Identity.
	Identities []string `json:"identities,omitempty"`
}

func writableFormat() statefile.Format { return statefile.Format{Version: 1, MaxSize: 16 << 20} }

func (w *WritableDirs) load() (record writableRecord, err error) {
	if err := writableFormat().Load(w.Files, writableFile, &record); err != nil && !statefile.IsMissing(err) {
		return record, fmt.Errorf("%w: restore the file, or remove it to trust all symlinks outside projects", err)
	}

	return record, nil
}

// Add must precede a writable mount of a path without symlinks.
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

// above returns the recorded directories that contain a symlink.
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
