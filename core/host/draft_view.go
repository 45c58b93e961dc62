package host

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"golang.org/x/sys/unix"
)

// View returns a View of the host with the draft's changes applied, so that code which observes a host can also observe
// a planned one. Like the draft, the View is not safe for concurrent use.
//
// A method that cannot take the staged changes into account answers for the real host, and marks the draft as uncertain
// (see IsUncertain). For a staged path, methods such as CanPut do not check whether an untrusted user could redirect
// the path; call CheckOwners for that.
func (d *Draft) View() *View {
	view := *d.view
	view.inspects = false
	view.draft = d

	return &view
}

// IsDrafted reports whether v shows a simulated change (see Draft) to the path name, or to a
// directory or symlink that leads to it. It is always false for a View of the real host.
func (v *View) IsDrafted(name string) bool {
	if v.draft == nil {
		return false
	}

	before := v.draft.stagedVisits
	v.draft.Resolve(name, Follow)

	return v.draft.stagedVisits > before
}

// StageUnknown records that a path may change in a way that cannot be predicted. This includes everything below the
// path, and its missing parent directories. Reading any of those makes IsUncertain report that the draft's answers may
// be wrong.
func (d *Draft) StageUnknown(name string) {
	for _, last := range []Link{Replace, Follow} {
		top := d.Resolve(name, last)

		for dir := path.Dir(top); dir != "/"; dir = path.Dir(dir) {
			if _, err := d.Stat(dir); IsMissing(err) {
				top = dir
			}
		}

		d.unknown = append(d.unknown, top)
	}
}

// IsUncertain reports whether a result that d has returned may turn out to be wrong once the changes are made.
func (d *Draft) IsUncertain() bool {
	return d.hasGuessed || slices.ContainsFunc(d.unknown, d.DependsOn)
}

// doubt marks the simulation as unreliable (see IsUncertain) if reading the real host failed with
// err, and returns err. A missing file does not count as a failure.
func (d *Draft) doubt(err error) error {
	// A planned change of owner or mode might remove the cause of the error.
	d.hasGuessed = d.hasGuessed || (err != nil && !IsMissing(err))
	return err
}

func (d *Draft) stat(name string, follow bool) (Info, error) {
	if !follow && d.link(d.Resolve(name, Replace)) != "" {
		return Info{Links: 1, name: path.Base(name), mode: linkType | fs.ModePerm}, nil
	}

	info, err := d.Stat(name)

	return info, d.doubt(err)
}

func (v *View) loadDrafted(name string, follow bool, limit int64) (Info, []byte, error) {
	info, err := v.draft.stat(name, follow)
	if err != nil || !info.mode.IsRegular() {
		return info, nil, err
	}

	content, err := v.readDrafted(name, limit)
	info.size = int64(len(content))

	return info, content, err
}

// readDrafted reads a file as the planned changes would leave it. Like Read, it refuses a path that an untrusted user
// could have redirected to someone else's file. Otherwise a later error message might quote that file's content.
func (v *View) readDrafted(name string, limit int64) ([]byte, error) {
	d := v.draft

	if _, err := d.stat(name, true); err != nil {
		return nil, err
	}

	if err := d.CheckOwners(name, Follow); err != nil && !v.inspects {
		return nil, pathError("read", name, err)
	}

	content, err := d.Read(name, limit)

	return content, d.doubt(err)
}

func (d *Draft) readlink(name string) (string, error) {
	if text := d.link(d.Resolve(name, Replace)); text != "" {
		return text, nil
	}

	_, err := d.stat(name, false)
	if err == nil {
		err = pathError("readlink", name, unix.EINVAL)
	}

	return "", err
}

// canChange predicts whether the path name can be changed once the simulated changes are made. It
// runs check against the real host, but returns only errors that those changes cannot fix, such as
// a read-only file system.
func (d *Draft) canChange(name string, last Link, check func(host *View, resolved string) error) error {
	resolved := d.Resolve(name, last)

	for dir := path.Dir(resolved); dir != "/"; dir = path.Dir(dir) {
		if info, err := d.Stat(dir); err == nil && !info.IsDir() {
			return fmt.Errorf("change %s: %s is %s, not a directory", name, dir, info.Kind())
		}
	}

	// Report only the errors that no staged change can fix.
	if err := check(d.view, resolved); IsReadOnly(err) || IsBusy(err) || errors.Is(err, errImmutable) {
		return err
	}

	return nil
}
