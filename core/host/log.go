package host

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Append adds data to the end of a file. If the file is missing, Append creates it with mode 0600. Other processes may
// append at the same time. Append is meant for logs, and does not sync.
func (t *Tree) Append(path string, data []byte) error {
	fd, err := t.openLog(path, unix.O_WRONLY|unix.O_APPEND|unix.O_CREAT)
	if err == nil {
		err = writeFD(fd, data)
		closeFD(fd)
	}

	return pathError("append to", path, err)
}

// openLog opens a regular file for writing.
func (t *Tree) openLog(path string, flags int) (fd int, err error) {
	p, err := t.locate(path, Attr{own: t.own, Last: Refuse}, nil)
	if err != nil {
		return -1, err
	}
	defer p.close()

	if p.there && !p.info.mode.IsRegular() {
		return -1, p.wrongKind(p.info, "a regular file")
	}

	if err := p.mayReplace(); err != nil {
		return -1, err
	}

	fd, err = openat(p.dir.fd, p.name, flags|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY, 0o600)
	if err != nil {
		return -1, err
	}

	if err := p.checkLog(fd); err != nil {
		closeFD(fd)
		return -1, err
	}

	return fd, nil
}

// checkLog returns an error if it is unsafe to write to the open log file fd: it is not a regular
// file, has several hard links, or was reached through an untrusted user's symlink to someone
// else's file.
func (e *dirEntry) checkLog(fd int) error {
	info, err := fstat(fd, e.name)
	switch {
	case err != nil:
		return err
	case !info.mode.IsRegular():
		return e.wrongKind(info, "a regular file")
	case info.Links > 1:
		return fmt.Errorf("the file has %d hard links, and the change would affect all of them", info.Links)
	}

	return e.checkOwner(info)
}

// Tail reads up to max bytes of a growing file, starting at offset. It also returns the offset to pass to the next
// call. If the file has become shorter than offset, Tail reads from the start.
func (v *View) Tail(path string, offset, max int64) (data []byte, next int64, err error) {
	p, err := v.walk(path, walkOptions{follow: true})
	if err != nil {
		return nil, 0, fmt.Errorf("read %s: %w", path, err)
	}
	defer p.close()

	f, err := p.open()
	if err != nil {
		return nil, 0, fmt.Errorf("read %s: %w", path, err)
	}
	defer f.close()

	if f.info.size < offset {
		offset = 0
	}

	data = make([]byte, min(max, f.info.size-offset))
	n, err := readerAt(f.fd).ReadAt(data, offset)
	if err != nil && !atEnd(err) {
		return nil, 0, fmt.Errorf("read %s: %w", path, err)
	}

	return data[:n], offset + int64(n), nil
}
