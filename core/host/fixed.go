package host

import (
	"bytes"
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// CheckFixed returns an error unless only trusted users can change what a path leads to.
//
// Call it before a path is passed to another program, such as mount or useradd, or is written to /etc/fstab. That
// program resolves the path again, without the ownership rule, and a user could swap a name at any moment before then.
// The file at the end of the path may belong to anybody: /home/alice is fixed, but /home/alice/data is not.
//
// A missing path is fixed if only trusted users can create it. In a sticky directory such as /tmp, the error for a
// missing path satisfies IsMissing, and the path is fixed once root has created it.
func (v *View) CheckFixed(name string) error {
	check := v.checkFixed
	if v.IsDrafted(name) {
		check = v.draft.checkFixed
	}

	if err := check(name); err != nil {
		return fmt.Errorf("cannot safely use %s: %w", name, err)
	}

	return nil
}

func (v *View) checkFixed(name string) error {
	name = strings.TrimRight(name, "/")

	// Looking at a mount blocks if its server is down. A mount point is no symlink, so its directory decides.
	isMounted := name == "" || v.isMountPoint(name)
	if isMounted {
		name = path.Dir("/"+name) + "/"
	}

	w, p, err := v.start(name, walkOptions{follow: true})
	if err == nil {
		defer p.close()
	}

	if IsMissing(err) || (err == nil && !p.there) {
		w.noteLookup(nil)
		err = nil
	} else if err == nil && isMounted {
		w.noteLookup(&Info{}) // as for an entry of root
	}

	if w.loose != nil {
		return w.loose
	}

	return err
}

// checkFixed foresees the result for the planned owners and modes of the directories above a path.
func (d *Draft) checkFixed(name string) error {
	w, err := d.walkTo(path.Dir(d.Resolve(name, Follow)))
	w.noteLookup(&Info{})

	if w.loose != nil {
		return w.loose
	}

	return err
}

// isMountPoint reports whether the kernel lists a mount at a path.
func (v *View) isMountPoint(name string) bool {
	const maxMounts = 16 << 20 // bytes

	mounts, _ := v.read("/proc/1/mounts", maxMounts) // a root that is not booted has none
	field := " " + strings.ReplaceAll(name, " ", `\040`) + " "

	for line := range bytes.Lines(mounts) {
		if at := bytes.IndexByte(line, ' '); at >= 0 && bytes.HasPrefix(line[at:], []byte(field)) {
			return true
		}
	}

	return false
}

// A looseError says who can change what a path leads to.
type looseError struct {
	who writer
	dir string
	// isMissing is set if the name does not exist yet, and the sticky bit will protect it once it does.
	isMissing bool
}

func (e *looseError) Error() string {
	return fmt.Sprintf("%s can replace names in %s, for example with a symlink: refused; choose a path whose directories only root can write to",
		e.who, e.dir)
}

func (e *looseError) Is(target error) bool { return e.isMissing && target == fs.ErrNotExist }

// noteLookup records the first name on the way that an untrusted user could replace. entry describes what the walk has
// found in its current directory, and is nil for a missing name.
func (w *walk) noteLookup(entry *Info) {
	switch dir := w.here(); {
	case w.loose != nil:
	case dir.writers != nil:
		w.loose = &looseError{who: dir.writers[0], dir: dir.path}
	case dir.guests != nil && entry == nil:
		w.loose = &looseError{who: dir.guests[0], dir: dir.path, isMissing: true}
	case dir.guests != nil && !w.view.trusts(entry.UID):
		w.loose = &looseError{who: writer{kind: owningUser, id: entry.UID}, dir: dir.path}
	}
}
