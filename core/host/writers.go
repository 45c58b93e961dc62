package host

import (
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
)

// firstLoginID is the lowest UID or GID of a person. Lower numbers belong to system accounts.
const firstLoginID = 1000

// A writer is an untrusted user or group that can write to a directory, and can therefore rename its entries.
type writer struct {
	kind writerKind
	id   int // a UID or a GID; unused for everyone
}

type writerKind int

const (
	owningUser writerKind = iota // owns the directory, or a symlink
	namedUser                    // has an entry in the directory's ACL
	groupMembers
	everyone
)

func (wr writer) isUser() bool { return wr.kind == owningUser || wr.kind == namedUser }

// is reports whether wr stands for the single user with the given UID, and not for a group or for everyone.
func (wr writer) is(uid int) bool { return wr.isUser() && wr.id == uid }

func (wr writer) String() string {
	switch wr.kind {
	case groupMembers:
		return fmt.Sprint("a member of group ", wr.id)
	case everyone:
		return "any user"
	default:
		return userName(wr.id)
	}
}

func userName(uid int) string { return fmt.Sprint("user ", uid) }

// has reports whether the user or group certainly has the given permissions on a file, such as 0o5 for r-x. The file's
// owner is assumed to have all permissions.
func (wr writer) has(bits fs.FileMode, info Info) bool {
	granted := info.mode
	if wr.kind == groupMembers && wr.id == info.GID {
		granted = info.mode >> 3
	}

	return wr.is(info.UID) || granted&bits == bits
}

// A level is one directory on the path of a walk, with the untrusted users and groups that can write to it.
type level struct {
	path  string
	depth int // the number of components in path
	info  Info

	// writers can rename and replace every entry.
	writers []writer
	// guests can add entries, but the sticky bit lets them rename only their own.
	guests []writer
}

// mayHaveWriters reports whether an untrusted user might be able to write to a directory, judging only by its owner and
// mode.
func (v *View) mayHaveWriters(dir Info) bool { return !v.trusts(dir.UID) || dir.mode&0o022 != 0 }

// newLevel describes one directory on a path, with the untrusted users and groups that can write to it. The directory's
// ACL may be nil.
func (v *View) newLevel(path string, depth int, info Info, access acl) level {
	l := level{path: path, depth: depth, info: info}
	if !v.trusts(info.UID) {
		l.writers = []writer{{kind: owningUser, id: info.UID}}
	}

	if info.mode&fs.ModeSticky != 0 {
		l.guests = v.grantees(path, info, access)
	} else {
		l.writers = append(l.writers, v.grantees(path, info, access)...)
	}

	return l
}

// grantees returns the untrusted users and groups to whom the mode or the ACL of a directory gives write permission.
func (v *View) grantees(path string, info Info, access acl) (grantees []writer) {
	if info.mode&0o002 != 0 {
		grantees = append(grantees, writer{kind: everyone})
	}

	if access == nil {
		access = acl{{tag: aclGroupObj, perm: uint16(info.mode >> 3 & 7)}}
	}

	for _, entry := range access {
		id := int(entry.id)

		switch {
		case entry.perm&access.mask()&2 == 0:
		case entry.tag == aclUser && !v.trusts(id):
			grantees = append(grantees, writer{kind: namedUser, id: id})
		case entry.tag == aclGroup && !trustsGroup(id, path, info):
			grantees = append(grantees, writer{kind: groupMembers, id: id})
		case entry.tag == aclGroupObj && !trustsGroup(info.GID, path, info):
			grantees = append(grantees, writer{kind: groupMembers, id: info.GID})
		}
	}

	return grantees
}

// trustsGroup reports whether a group may write to a directory without making Keel distrust the paths through it. That
// holds for the groups of root and of Keel, for the owner's personal group, and for system groups in a system
// directory.
func trustsGroup(gid int, path string, dir Info) bool {
	// With the umask 002, as on Ubuntu, a person's own group can write to all of that person's directories.
	isOwnersOwn := gid == dir.UID && gid >= firstLoginID
	isOfSystem := dir.UID == 0 && gid < firstLoginID && isSystemDirectory(path)

	return gid == 0 || gid == os.Getegid() || isOwnersOwn || isOfSystem
}

// isSystemDirectory reports whether path is a directory that distributions let a system group write to, such as
// Ubuntu's /var/log (syslog) or Debian's /usr/local (staff). A list is needed, because the GID alone does not
// distinguish these groups from one such as www-data.
func isSystemDirectory(path string) bool {
	directories := []string{"/home", "/run/lock", "/var/local", "/var/log", "/var/mail", "/var/spool/mail"}

	return slices.Contains(directories, path) || strings.HasPrefix(path+"/", "/usr/local/")
}

// writers returns the untrusted users and groups that can rename entries of the walk's current directory, or of a
// directory above it.
func (w *walk) writers() (writers []writer) {
	for _, l := range w.levels {
		writers = append(writers, l.writers...)
	}

	return writers
}

// here returns the directory that path resolution has reached, with the untrusted users and groups
// that can write to it. It returns the zero value if only trusted users can write anywhere on the
// path.
func (w *walk) here() level {
	if len(w.levels) == 0 {
		return level{}
	}

	return w.levels[len(w.levels)-1]
}

// renamers returns the untrusted users and groups that could have moved a file to its path. The arguments are the
// number of components in that path, and the UID of the file's owner.
func (w *walk) renamers(depth, owner int) []writer {
	renamers := slices.Clone(w.linkers)

	for _, l := range w.levels {
		if l.depth < depth {
			renamers = append(renamers, l.writers...)
		}

		isStickyParent := l.depth == depth-1 && l.guests != nil
		if isStickyParent && !w.view.trusts(owner) {
			renamers = append(renamers, writer{kind: owningUser, id: owner})
		}
	}

	return renamers
}
