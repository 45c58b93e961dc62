package host

import (
	"fmt"
	"io/fs"
	"path"
	"slices"
)

// Load returns the attributes and the content of a file in one call, so that both are certain to come from the same
// file. It follows a symlink in the last component only if the follow argument is true.
//
// The content is nil unless the file is a regular file of at most max bytes. For an empty file, the content is empty
// but not nil.
func (v *View) Load(name string, follow bool, max int64) (info Info, content []byte, err error) {
	if v.IsDrafted(name) {
		return v.loadDrafted(name, follow, max)
	}

	info, content, err = v.load(name, follow, max)
	if err != nil {
		return Info{}, nil, fmt.Errorf("read %s: %w", name, err)
	}

	info.name = path.Base(name)
	return info, content, nil
}

func (v *View) load(name string, follow bool, max int64) (Info, []byte, error) {
	p, err := v.walk(name, walkOptions{follow: follow})
	if err != nil {
		return Info{}, nil, err
	}
	defer p.close()

	if !p.there {
		return Info{}, nil, fs.ErrNotExist
	}

	if !p.info.mode.IsRegular() {
		err := p.ownGroup()
		p.info.dir = p.dir.id
		return p.info, nil, err
	}

	f, err := p.openContent()
	if err != nil {
		return Info{}, nil, err
	}
	defer f.close()

	if err := f.readACL(); err != nil {
		return Info{}, nil, err
	}

	f.info.ACL = f.acl != nil
	f.info.dir = p.dir.id
	if f.info.size > max {
		return f.info, nil, nil
	}

	content, err := f.content(max)
	if err == nil && int64(len(content)) > max {
		content = nil
	}

	return f.info, content, err
}

// content reads a file from its current position to the end, but at most max+1 bytes.
func (f *file) content(max int64) ([]byte, error) {
	size := f.info.size
	if size == 0 { // proc and sysfs report size 0, and a sysctl must be read in a single call
		size = 8 << 10
	}

	data := make([]byte, 0, min(size, max)+1)
	for {
		end := min(int64(cap(data)), max+1)
		n, err := readFD(f.fd, data[len(data):end])
		if err != nil {
			return nil, err
		}

		data = data[:len(data)+n]

		// The buffer has room for one byte more than the size, so a read that stops exactly at the size has reached the
		// end.
		atEnd := n == 0 || int64(len(data)) == f.info.size
		if atEnd || int64(len(data)) > max {
			return data, nil
		}

		data = slices.Grow(data, 1)
	}
}
