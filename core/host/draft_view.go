package host

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"golang.org/x/sys/unix"
)

// View returns the host as the draft has it, so that code which observes a host can observe a planned one. Like the
// draft, it is not safe for concurrent use. A method that cannot take the changes into account answers for the host as
// it is, and makes the draft uncertain. For changes, the ownership rule is left to CheckOwners.
func (d *Draft) View() *View {
	view := *d.view
	view.inspects = false
	view.draft = d

	return &view
}

// IsDrafted reports whether v is the View of a Draft that changes a path, or something on the way to it.
func (v *View) IsDrafted(name string) bool {
	if v.draft == nil {
		return false
	}

	before := v.draft.stagedVisits
	v.draft.Resolve(name, Follow)

	return v.draft.stagedVisits > before
}

// StageUnknown notes that a path may change in any way, with all that is below it and its missing parents.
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

// IsUncertain reports whether the host may turn out to differ from an answer that d has given.
func (d *Draft) IsUncertain() bool {
	return d.hasGuessed || slices.ContainsFunc(d.unknown, d.DependsOn)
}

// doubt returns an error of the present host, which a staged owner or mode may remove.
func (d *Draft) doubt(err error) error {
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

// readDrafted applies the ownership rule, because an error about the content may quote it.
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

// canChange returns why a path could not be changed after the staged changes. check asks the same of the present host.
func (d *Draft) canChange(name string, last Link, check func(host *View, resolved string) error) error {
	resolved := d.Resolve(name, last)

	for dir := path.Dir(resolved); dir != "/"; dir = path.Dir(dir) {
		if info, err := d.Stat(dir); err == nil && !info.IsDir() {
			return fmt.Errorf("change %s: %s is %s, not a directory", name, dir, info.Kind())
		}
	}

	// No change to a file removes these.
	if err := check(d.view, resolved); IsReadOnly(err) || IsBusy(err) || errors.Is(err, errImmutable) {
		return err
	}

	return nil
}
