package host

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"golang.org/x/sys/unix"
)

// CanPut returns the error that Put would return before its first write, or nil. It
// checks symlinks, owners, types of files, mount points, read-only file systems, and
// flags such as immutable. It does not run a.Check, and does not check disk space or,
// for a user other than root, permissions. So Put may still fail.
func (v *View) CanPut(path string, content []byte, a Attr) error {
	if v.IsDrafted(path) {
		return v.draft.canChange(path, a.Last, func(host *View, file string) error { return host.CanPut(file, content, a) })
	}

	return pathError("write", path, v.canPut(path, content, a))
}

func (v *View) canPut(path string, content []byte, a Attr) error {
	if err := a.valid(false); err != nil {
		return err
	}

	possible := errors.New("the directory would be new and empty")
	w, err := v.prepare(path, a, func(w *walk, _ string) error {
		if err := w.at.checkCreate(); err != nil {
			return err
		}
		return possible
	})
	if errors.Is(err, possible) {
		return nil
	}
	if err != nil {
		return err
	}
	defer w.close()

	needs := newFile
	if w.old != nil {
		same, err := w.sameAs(bytes.NewReader(content), 0)
		if err != nil {
			return err
		}
		if same {
			needs = w.needs()
		}
	}

	switch needs {
	case fixing:
		return w.entry.mayFix()
	case newFile:
		_, done, err := w.tempDir()
		if err != nil {
			return err
		}

		done()
		return w.entry.mayReplace()
	}

	return nil
}

// CanChattr returns the error that Chattr would return before it changes anything, or
// nil.
func (v *View) CanChattr(path string, a Attr) error {
	if v.IsDrafted(path) {
		return v.draft.canChange(path, a.Last, func(host *View, file string) error { return host.CanChattr(file, a) })
	}

	fix, err := v.fixable(path, a)
	if fix != nil {
		fix.close()
	}

	return pathError("change attributes of", path, err)
}

// A correction is an open file or directory, with the attributes that Chattr is about to give it.
type correction struct {
	entry  *dirEntry
	file   *file
	wanted resolvedAttr
}

func (c *correction) close() {
	c.file.close()
	c.entry.close()
}

// fixable opens the file at path, and returns the correction that Chattr must make. It returns nil if the attributes
// already match, and an error if they must not be changed.
func (v *View) fixable(path string, a Attr) (*correction, error) {
	a = Attr{
		Mode:        a.Mode,
		UID:         a.UID,
		GID:         a.GID,
		Last:        a.Last,
		NoLinks:     a.NoLinks,
		KeepSpecial: a.KeepSpecial,
		WholeTree:   a.WholeTree,
		own:         a.own,
		mounted:     true,
	}

	p, err := v.locate(path, a, nil)
	if err != nil {
		return nil, err
	}

	var f *file

	err = a.valid(p.there && p.info.IsDir())
	if err == nil {
		f, err = p.openEither()
	}
	if err != nil {
		p.close()
		return nil, err
	}

	fix := &correction{entry: p, file: f}

	isNeeded, err := fix.resolve(a)
	if err != nil || !isNeeded {
		fix.close()
		return nil, err
	}

	return fix, nil
}

// resolve works out the owner and mode that a requests, stores them in c.wanted, and reports
// whether the file needs a change. It returns an error if that change is not allowed.
func (c *correction) resolve(a Attr) (isNeeded bool, err error) {
	if err := c.file.readACL(); err != nil {
		return false, err
	}

	c.wanted = c.entry.w.view.resolveAttr(a, c.file)
	if !c.wanted.differs(c.file) {
		return false, nil
	}

	if err := c.entry.mayChattr(c.file); err != nil {
		return true, err
	}

	return true, c.entry.mayOpenUp(c.file, c.wanted, c.entry.w.suspects(a.WholeTree))
}

// mayChattr returns an error if the attributes of the open file cannot be changed.
func (e *dirEntry) mayChattr(f *file) error {
	switch {
	case f.info.IsDir(): // if it is a mount point, check its own file system instead of the parent's
		if err := e.checkMutable(false); err != nil {
			return err
		}

		dir := directory{fd: f.fd, id: f.info.id}
		return e.w.locked(e.name, dir.checkCreate())
	case f.info.Links > 1:
		return fmt.Errorf("the file has %d hard links, and the change would affect all of them", f.info.Links)
	}

	return e.mayFix()
}

// CanRemove returns the error that Remove would return before it removes anything, or
// nil. It does not check whether a directory is empty.
func (v *View) CanRemove(path string) error {
	if v.IsDrafted(path) {
		return v.draft.canChange(path, Replace, (*View).CanRemove)
	}

	p, err := v.removable(path, false)
	if p != nil {
		p.close()
	}

	return pathError("remove", path, err)
}

// removable resolves path, and returns an error if the file there must not be removed, such as a
// device. It returns nil, nil if the path does not exist.
func (v *View) removable(path string, own bool) (p *dirEntry, err error) {
	p, err = v.locate(path, Attr{own: own}, nil)
	if IsMissing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	if !p.there {
		p.close()
		return nil, nil
	}

	if p.info.mode&fs.ModeDevice != 0 {
		p.close()
		return nil, errors.New("the path is a device")
	}

	if err := p.mayReplace(); err != nil {
		p.close()
		return nil, err
	}

	return p, nil
}

// locate resolves path in preparation for a change. It returns an error if the file is protected,
// such as a mount point or one of Keel's own files. If a.Parents is set, it calls mkdir for each
// missing parent directory.
func (v *View) locate(path string, a Attr, mkdir func(w *walk, name string) error) (*dirEntry, error) {
	options := walkOptions{follow: a.Last == Follow, noLinks: a.NoLinks}
	if a.Parents != 0 {
		options.mkdir = func(w *walk, name string) (err error) {
			path := w.join(name)

			if !a.own {
				err = w.notOwn(name, fileID{})
			}
			if err == nil {
				err = w.locked(name, mkdir(w, name))
			}
			if err != nil {
				return fmt.Errorf("make directory %s: %w", path, err)
			}

			return nil
		}
	}

	p, err := v.walk(path, options)
	if err != nil {
		return nil, err
	}

	err = p.checkDirectory(v.origin)
	if err == nil {
		err = p.changeable(a)
	}
	if err == nil && !a.own {
		err = p.w.notOwn(p.name, p.info.id)
	}

	if err != nil {
		p.close()
		return nil, err
	}

	return p, nil
}

// changeable returns an error if Keel must not write or remove the file at e, for example because
// it is a mount point or is on a kernel file system such as /proc.
func (e *dirEntry) changeable(a Attr) error {
	if e.name == "." {
		return errors.New("path must not end in a slash or a dot")
	}
	if a.Last == Refuse && e.there && e.info.mode.Type() == linkType {
		return errors.New("the path is a symlink, which is not allowed here")
	}

	err := e.w.mayUse()
	if a.WholeTree != "" {
		err = e.w.mayUseTree(a.WholeTree)
	}
	if err != nil {
		return err
	}

	kind, err := kernelFS(e.dir)
	if err != nil {
		return err
	}
	if kind != "" {
		return fmt.Errorf("the path is on %s, a kernel file system", kind)
	}

	if !e.there {
		if e.linked && strings.HasPrefix(e.path, "/dev/") {
			return fmt.Errorf("the path leads to %s, a device that does not exist", e.path)
		}
		return nil
	}

	mounted, err := mountPoint(e)
	if err != nil {
		return err
	}
	if mounted && (!a.mounted || !e.info.IsDir()) {
		return &hintedError{mountPointError(e.path)}
	}

	return nil
}

// mayFix returns an error if the file cannot be changed in place, because it is immutable or its file system is
// read-only.
func (e *dirEntry) mayFix() error {
	if err := e.dir.writable(); err != nil {
		return e.w.locked(e.name, err)
	}
	return e.checkMutable(false)
}

// mayReplace returns an error if the entry cannot be replaced by a new file.
func (e *dirEntry) mayReplace() error {
	if err := e.checkMutable(true); err != nil {
		return err
	}
	return e.checkCreate()
}

// checkCreate returns an error if no file can be created in the entry's directory.
func (e *dirEntry) checkCreate() error { return e.w.locked(e.name, e.dir.checkCreate()) }

func (e *dirEntry) checkMutable(replaced bool) error {
	if why := immutableFlag(e.dir.fd, e.name, replaced); why != "" {
		return immutableError("", why)
	}
	return nil
}

// errImmutable is the error for flags such as immutable, which apply even to root.
var errImmutable = fmt.Errorf("%w", unix.EPERM)

func immutableError(what, why string) error {
	return fmt.Errorf("%sis %s: %w", what, why, errImmutable)
}

// checkCreate returns an error if no entry can be created in the directory or removed from it.
func (d directory) checkCreate() error {
	kind, err := kernelFS(d)
	if err != nil {
		return err
	}
	if kind != "" {
		return fmt.Errorf("the directory is on %s, a kernel file system", kind)
	}

	if err := d.writable(); err != nil {
		return err
	}

	if why := immutableFlag(d.fd, ".", false); why != "" {
		return immutableError("its directory ", why)
	}

	return nil
}

func (d directory) writable() error {
	locked, err := readOnly(d)
	if err == nil && locked {
		err = unix.EROFS
	}

	return err
}
