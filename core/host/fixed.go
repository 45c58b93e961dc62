package host

import (
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
)

// CheckFixed returns an error if an untrusted user could make the path lead somewhere else, for
// example by replacing a directory with a symlink. Call it before passing a path to a program such
// as mount or useradd, or writing it to /etc/fstab, because other programs follow the path without
// Keel's checks.
//
// For example, /home/alice passes, because alice cannot replace it, but /home/alice/data does not.
// A missing path passes if only trusted users can create it.
//
// In a sticky directory such as /tmp, a missing path fails with an error that satisfies IsMissing,
// and passes once root has created it. A path through a mount point in such a directory always
// fails, because the mount hides who owns the mount point.
//
// We rejected passing mount a descriptor, because the next boot reads the path from /etc/fstab without Keel. Keel
// checks such paths again before it runs a recorded command, or restores an entry of fstab. It does not check the
// default home that useradd chooses, or the files in a home whose group usermod -g changes.
func (v *View) CheckFixed(name string) error { return v.checkFixed(name, false) }

// CheckFixedWhileMounted returns an error if an untrusted user could make the path lead somewhere
// else while the current mounts exist. Use it for the argument of umount, for example. Unlike
// CheckFixed, it accepts a mount point in a directory such as /tmp if only trusted users can
// unmount it, because a mount point cannot be renamed.
func (v *View) CheckFixedWhileMounted(name string) error { return v.checkFixed(name, true) }

func (v *View) checkFixed(name string, whileMounted bool) error {
	mounts := v.mountOwners()

	var w *walk
	var err error

	if v.IsDrafted(name) {
		w, err = v.draft.lookUp(name)
	} else {
		w, err = v.lookUp(name, mounts)
	}

	if w.loose != nil {
		err = w.loose
	}

	for _, entry := range w.stickyEntries {
		owner, isMounted := mounts[entry]

		if isMounted && (!whileMounted || !v.trusts(owner)) {
			err = fmt.Errorf("the mount on %s hides who owns the mount point, and other users can write to %s: refused; "+
				"unmount it first, or choose a path whose directories only root can write to", entry, path.Dir(entry))
		}
	}

	if err != nil {
		return fmt.Errorf("cannot safely use %s: %w", name, err)
	}

	return nil
}

// lookUp resolves the path name to find out whether an untrusted user could replace one of its
// components. The answer is in the fields loose and stickyEntries of the result. A missing path is
// not an error.
func (v *View) lookUp(name string, mounts map[string]int) (*walk, error) {
	name = strings.TrimRight(name, "/")
	base := path.Base(name)

	// Do not stat a mount point, because that blocks if the mount's server is down. A mount point cannot be a symlink,
	// so it is enough to check its parent directory.
	_, isMounted := mounts[name]
	if isMounted || name == "" {
		name = path.Dir("/"+name) + "/"
	}

	w, p, err := v.start(name, walkOptions{follow: true})
	if err == nil {
		defer p.close()
	}

	if IsMissing(err) || (err == nil && !p.there) {
		w.noteLookup(base, nil)
		err = nil
	} else if err == nil && isMounted {
		w.noteLookup(base, &Info{}) // the mount hides the owner, which checkFixed takes into account
	}

	return w, err
}

// lookUp finds out who could replace the components of a path once the planned changes are made. It is like
// View.lookUp, but uses the planned owners and modes of the parent directories.
func (d *Draft) lookUp(name string) (*walk, error) {
	name = d.Resolve(name, Follow)

	w, err := d.walkTo(path.Dir(name))
	w.noteLookup(path.Base(name), &Info{})

	return w, err
}

// mountOwners maps each mount point that the kernel lists to the UID that can unmount it. The UID is 0, except for a
// FUSE file system that a user has mounted.
func (v *View) mountOwners() map[string]int {
	const maxMounts = 16 << 20 // bytes

	mounts, _ := v.read("/proc/1/mounts", maxMounts) // a root that is not booted has no mounts
	owners := map[string]int{}

	for line := range strings.Lines(string(mounts)) {
		fields := fstabFields(line)

		_, rest, _ := strings.Cut(fields[3], ",user_id=")
		uid, _, _ := strings.Cut(rest, ",")
		owners[fields[1]], _ = strconv.Atoi(uid) // 0 without that option
	}

	return owners
}

// A looseError reports that an untrusted user or group could redirect a path; see CheckFixed. It names that user or
// group, and the directory in which they can replace an entry.
type looseError struct {
	who writer
	dir string
	// isMissing is set if the name does not exist yet, and the sticky bit will protect it once it does.
	isMissing bool
}

func (e *looseError) Error() string {
	return fmt.Sprintf("%s can replace files in %s, for example with a symlink: refused; "+
		"choose a path whose directories only root can write to",
		e.who, e.dir)
}

func (e *looseError) Is(target error) bool { return e.isMissing && target == fs.ErrNotExist }

// noteLookup checks whether an untrusted user could replace the file name in the current directory,
// and stores the first such finding in w.loose. entry describes the file, and is nil if it does not
// exist.
func (w *walk) noteLookup(name string, entry *Info) {
	switch dir := w.here(); {
	case w.loose != nil:
	case dir.writers != nil:
		w.loose = &looseError{who: dir.writers[0], dir: dir.path}
	case dir.guests != nil && entry == nil:
		w.loose = &looseError{who: dir.guests[0], dir: dir.path, isMissing: true}
	case dir.guests != nil && !w.view.trusts(entry.UID):
		w.loose = &looseError{who: writer{kind: owningUser, id: entry.UID}, dir: dir.path}
	case dir.guests != nil:
		w.stickyEntries = append(w.stickyEntries, w.join(name))
	}
}
