package host

import (
	"crypto/sha256"
	"encoding/hex"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
)

// A Draft is an in-memory overlay that shows the files of a host as planned changes would leave them. It writes
// nothing, and records which paths were read through it. It is not safe for concurrent use.
type Draft struct {
	view   *View
	staged map[string]stagedFile // by path without symlinks
	links  map[string]string     // the target of each visited path on the host; empty if the path is not a symlink
	listed map[string]bool

	unknown      []string // see StageUnknown
	stagedVisits int      // see View.IsDrafted
	hasGuessed   bool     // see IsUncertain
}

type stagedFile struct {
	Fingerprint
	content []byte // nil: the file keeps the content that it has on the host
}

// NewDraft returns a draft without changes.
func NewDraft(v *View) *Draft {
	return &Draft{view: v.Inspecting(), staged: map[string]stagedFile{}, links: map[string]string{}, listed: map[string]bool{}}
}

// Clone returns a copy of d with the same simulated changes. The copy does not remember which paths
// were read through d.
func (d *Draft) Clone() *Draft {
	clone := NewDraft(d.view)
	maps.Copy(clone.staged, d.staged)
	clone.unknown = slices.Clip(d.unknown)

	return clone
}

// Stage simulates a change: it sets the state of a path in the draft, and adds any missing parent directories there. If
// content is nil, the file keeps its current content.
func (d *Draft) Stage(name string, state Fingerprint, content []byte) {
	name = d.Resolve(name, Replace)

	if content == nil {
		content = d.staged[name].content
	} else {
		sum := sha256.Sum256(content)
		state.SHA256 = hex.EncodeToString(sum[:])
	}

	d.staged[name] = stagedFile{Fingerprint: state, content: content}

	if !state.Absent && name != "/" {
		d.Mkdir(path.Dir(name))
	}
}

// Mkdir simulates creating dir and its missing parents with mode 0755, unless dir exists. It
// returns the mode and owner of dir.
func (d *Draft) Mkdir(dir string) Fingerprint {
	info, err := d.Stat(dir)
	if !IsMissing(err) || dir == "/" {
		return Fingerprint{Mode: info.mode, UID: info.UID, GID: info.GID}
	}

	state := Fingerprint{Mode: fs.ModeDir | 0o755}
	if parent := d.Mkdir(path.Dir(dir)); !d.view.trusts(parent.UID) {
		state.UID = parent.UID
	}

	d.Stage(dir, state, nil)

	return state
}

// Resolve returns a path with all symlinks resolved, taking staged changes into account. A symlink in the last
// component is resolved only if the Link argument is Follow.
func (d *Draft) Resolve(name string, last Link) string {
	const maxLinks = 40

	resolved := "/"
	rest := strings.Split(name, "/")

	for followed := 0; len(rest) > 0; {
		next := path.Join(resolved, rest[0])
		rest = rest[1:]

		text := d.link(next)
		staysAtLink := len(rest) == 0 && last != Follow

		if text == "" || staysAtLink || followed == maxLinks {
			resolved = next
			continue
		}

		if path.IsAbs(text) {
			resolved = "/"
		}

		rest = append(strings.Split(text, "/"), rest...)
		followed++
	}

	return resolved
}

// link returns the target of the symlink name, taking simulated changes into account, or "" if name
// is not a symlink. It also adds name to the paths that Visited returns.
func (d *Draft) link(name string) string {
	if _, visited := d.links[name]; !visited {
		d.links[name] = ""

		if !meansNoSymlink(d.view.tryDirectory(name)) {
			d.links[name], _ = d.view.Readlink(name) // the read or stat that follows reports any error
		}
	}

	if file, staged := d.staged[name]; staged {
		d.stagedVisits++
		return string(file.Link)
	}

	return d.links[name]
}

// find returns the simulated state of the path name, which must contain no symlinks. staged is
// false if no simulated change affects the path. A path in a removed directory is reported as
// absent.
func (d *Draft) find(name string) (file stagedFile, staged bool) {
	for dir := path.Dir(name); dir != "/"; dir = path.Dir(dir) {
		if parent := d.staged[dir]; parent.Absent {
			return parent, true
		}
	}

	file, staged = d.staged[name]

	return file, staged
}

// Read is like View.Read.
func (d *Draft) Read(name string, limit int64) ([]byte, error) {
	name = d.Resolve(name, Follow)

	switch file, _ := d.find(name); {
	case file.Absent:
		return nil, pathError("read", name, fs.ErrNotExist)
	case file.content != nil:
		return file.content, nil
	}

	return d.view.Read(name, limit)
}

// Stat is like View.Stat.
func (d *Draft) Stat(name string) (Info, error) {
	name = d.Resolve(name, Follow)

	switch file, staged := d.find(name); {
	case !staged:
		return d.view.Stat(name)
	case file.Absent:
		return Info{}, pathError("stat", name, fs.ErrNotExist)
	default:
		return Info{UID: file.UID, GID: file.GID, Links: 1, name: path.Base(name), mode: file.Mode}, nil
	}
}

// List is like View.List.
func (d *Draft) List(dir string) ([]string, error) {
	dir = d.Resolve(dir, Follow)
	d.listed[dir] = true

	if _, err := d.Stat(dir); err != nil {
		return nil, err
	}

	names, err := d.view.List(dir)
	if err != nil && !IsMissing(err) {
		return nil, err
	}

	for name := range d.staged {
		if path.Dir(name) == dir {
			names = append(names, path.Base(name))
		}
	}

	names = slices.DeleteFunc(names, func(name string) bool { return d.staged[path.Join(dir, name)].Absent })
	slices.Sort(names)

	return slices.Compact(names), nil
}

// Fingerprint is like View.Fingerprint.
func (d *Draft) Fingerprint(name string) (Fingerprint, error) {
	if file, staged := d.find(d.Resolve(name, Replace)); staged {
		return file.Fingerprint, nil
	}

	return d.view.Fingerprint(name)
}

// Visited returns every path that the draft has looked up so far, including the directories on the way, parents first.
// Some of the paths may not exist.
func (d *Draft) Visited() []string { return slices.Sorted(maps.Keys(d.links)) }

// Listed returns the directories whose entries the draft has listed so far.
func (d *Draft) Listed() []string { return slices.Sorted(maps.Keys(d.listed)) }

// DependsOn reports whether a change to the given path could alter a result that the draft has already returned. The
// path must contain no symlinks.
func (d *Draft) DependsOn(name string) bool {
	_, visited := d.links[name]
	return visited || d.listed[path.Dir(name)]
}

// Texts returns the content of each staged file, by path. A removed file has empty content.
func (d *Draft) Texts() map[string]string {
	texts := map[string]string{}

	for name, file := range d.staged {
		if file.Absent {
			texts[name] = ""
		} else if file.content != nil {
			texts[name] = string(file.content)
		}
	}

	return texts
}
