package host

import (
	"io/fs"
	"time"

	"golang.org/x/sys/unix"
)

// Info describes a file of any type. Its Mode holds the effective permissions of the owner, the owning group and
// others. This differs from stat(2) for a file with a POSIX ACL: stat shows the ACL's mask in the group bits, whereas
// Mode shows the permissions of the owning group.
type Info struct {
	UID   int
	GID   int
	Links int  // number of hard links
	ACL   bool // a POSIX ACL grants permissions beyond Mode

	name    string
	size    int64
	mode    fs.FileMode
	modTime time.Time
	changed int64 // ctime in nanoseconds
	id      fileID
	dir     fileID // the directory in which the file was found; zero if unknown
}

// A fileID identifies a file by device and inode number. It is unique only while the file exists or is open, because
// file systems reuse inode numbers.
type fileID struct {
	dev uint64
	ino uint64
}

// Name returns the last component of the requested path.
func (i Info) Name() string { return i.name }

// Size returns the size in bytes. It is 0 for files of proc and sysfs.
func (i Info) Size() int64 { return i.size }

// Mode returns the type, permissions, set-id and sticky bits.
func (i Info) Mode() fs.FileMode { return i.mode }

// ModTime returns the time when the content last changed.
func (i Info) ModTime() time.Time { return i.modTime }

// ChangeTime returns the ctime. Unlike ModTime, it cannot be set by a program.
func (i Info) ChangeTime() time.Time { return time.Unix(0, i.changed) }

// Inode returns the file's inode number, as /proc/locks shows it.
func (i Info) Inode() uint64 { return i.id.ino }

// IsDir reports whether the file is a directory.
func (i Info) IsDir() bool { return i.mode.IsDir() }

// Sys returns nil.
func (i Info) Sys() any { return nil }

// Kind returns the type of file for messages: "a regular file", "a directory".
func (i Info) Kind() string {
	switch i.mode.Type() {
	case 0:
		return "a regular file"
	case fs.ModeDir:
		return "a directory"
	case fs.ModeSymlink:
		return "a symlink"
	case fs.ModeNamedPipe:
		return "a named pipe"
	case fs.ModeSocket:
		return "a socket"
	}

	return "a device"
}

// infoOf converts the result of stat(2) to an Info.
func infoOf(name string, st *unix.Stat_t) Info {
	mode := fs.FileMode(st.Mode) & fs.ModePerm
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFREG: // has no type bit
	case unix.S_IFDIR:
		mode |= fs.ModeDir
	case unix.S_IFLNK:
		mode |= fs.ModeSymlink
	case unix.S_IFIFO:
		mode |= fs.ModeNamedPipe
	case unix.S_IFSOCK:
		mode |= fs.ModeSocket
	case unix.S_IFCHR:
		mode |= fs.ModeDevice | fs.ModeCharDevice
	default:
		mode |= fs.ModeDevice
	}

	if st.Mode&unix.S_ISUID != 0 {
		mode |= fs.ModeSetuid
	}
	if st.Mode&unix.S_ISGID != 0 {
		mode |= fs.ModeSetgid
	}
	if st.Mode&unix.S_ISVTX != 0 {
		mode |= fs.ModeSticky
	}

	return Info{
		UID:     int(st.Uid),
		GID:     int(st.Gid),
		Links:   int(st.Nlink), // the widths differ between systems
		name:    name,
		size:    st.Size,
		mode:    mode,
		modTime: time.Unix(st.Mtim.Unix()),
		changed: st.Ctim.Nano(),
		id:      idOf(st),
	}
}

func idOf(st *unix.Stat_t) fileID {
	return fileID{dev: uint64(st.Dev), ino: uint64(st.Ino)} // the widths differ between systems
}

// A Version is a comparable value that changes whenever a file is written, replaced or given other attributes. Adding
// or removing entries does not change the Version of a directory.
type Version struct {
	id      fileID
	size    int64
	changed int64
	mode    fs.FileMode
	uid     int
	gid     int
}

// Versions returns the Version of each path, without following a symlink in the last component. A missing or unreadable
// path has the zero Version.
func (v *View) Versions(paths []string) []Version {
	versions := make([]Version, len(paths))
	for n, path := range paths {
		p, err := v.walk(path, walkOptions{})
		if err != nil {
			continue
		}

		info := p.info
		p.close()

		if info.IsDir() {
			info.size = 0
			info.changed = 0
		}

		versions[n] = Version{
			id:      info.id,
			size:    info.size,
			changed: info.changed,
			mode:    info.mode,
			uid:     info.UID,
			gid:     info.GID,
		}
	}

	return versions
}
