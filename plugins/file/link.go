package file

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// Link is the handler for symlinks.
type Link struct{ handler.AlwaysReversible }

// Name returns "link".
func (Link) Name() string { return "link" }

// Params lists the parameters.
func (Link) Params() []handler.Param {
	return []handler.Param{
		{
			Name:     "path",
			Kind:     "path",
			Required: true,
			Help:     `The path of the symlink.`,
		},
		{
			Name:     "target",
			Kind:     "string",
			Required: true,
			Help:     `The symlink's target, which does not have to exist. A relative target is resolved from the symlink's directory.`,
		},
		{
			Name:    "force",
			Policy:  true,
			Kind:    "bool",
			Default: "false",
			Help:    `Whether the symlink replaces a regular file. An existing symlink is always replaced, and a directory is never replaced.`,
		},
	}
}

// Describe returns the symlink as the one managed object. Other resources may manage the file that it points to.
func (Link) Describe(params map[string]string) handler.Resource {
	return handler.Manages(handler.Object{ID: handler.Path(params["path"])})
}

// Validate reports every missing or invalid parameter.
func (Link) Validate(values map[string]string) error {
	_, err := readLink(&params{&handler.Values{Params: values, Raw: true}})
	return err
}

type symlink struct {
	path   string
	target string
	force  bool
}

func readLink(p *params) (symlink, error) {
	var want desired
	p.path(&want)
	force := p.Flag("force")

	_, set := p.Params["target"]
	target, known := p.Get("target")

	bothKnown := known && want.path != ""
	loops := path.Clean(target) == want.path || path.Join(path.Dir(want.path), target) == want.path

	switch {
	case !set, known && target == "":
		p.Fail("target", `is missing: specify the symlink's target, as in target: "/usr/share/zoneinfo/UTC"`)
	case strings.ContainsRune(target, 0), len(target) >= maxPath:
		p.Fail("target", "contains a NUL byte, or is longer than %d bytes", maxPath-1)
	case bothKnown && loops:
		p.Fail("target", "equals path, so the symlink would point to itself")
	}

	return symlink{path: want.path, target: target, force: force}, p.Err()
}

// Observe returns the field "target", which is nil if nothing is at the path.
func (Link) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	want, err := readLink(&params{req.Values()})
	err = errors.Join(err, ctx.Err())
	if err != nil {
		return nil, nil, err
	}

	found, err := want.observe(req.Files)
	if err != nil {
		found.Value = drift.UnknownFrom(err)
	} else if found.Value != want.target {
		if err := want.refusal(req.Files); err != nil {
			found.Note = err.Error()
		}
	}

	return drift.State{{Path: found.Path, Value: want.target}}, drift.State{found}, nil
}

// Ensure creates or replaces the symlink. It also creates missing parent directories.
func (Link) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	want, err := readLink(&params{c.Values()})
	err = errors.Join(err, ctx.Err())
	if err != nil {
		return false, err
	}

	if found, err := want.observe(c.Files); err != nil || found.Value == want.target {
		return false, err
	}

	if err := want.refusal(c.Files); err != nil {
		return false, err
	}

	made, err := c.Tree.Mkdir(path.Dir(want.path), parentMode)
	if err != nil {
		return made, err
	}

	changed, err = c.Tree.Symlink(want.target, want.path)
	return made || changed, err
}

// observe returns the observed field "target". Its value is the symlink's target, nil if nothing is at the path, or
// false if the path is not a symlink.
func (s symlink) observe(files *host.View) (field drift.Field, err error) {
	field.Path = drift.Path{"target"}
	info, err := files.Lstat(s.path)
	switch {
	case host.IsMissing(err):
		return field, nil
	case err != nil:
		return field, err
	case info.Mode().Type() == fs.ModeSymlink:
		field.Value, err = files.Readlink(s.path)
	default:
		field.Value = false // false never equals a declared target
		field.Display = info.Kind()
	}

	return field, err
}

// refusal returns the reason why the symlink cannot be created, or nil if it can.
func (s symlink) refusal(files *host.View) error {
	info, err := files.Lstat(s.path)
	switch {
	case err != nil, info.Mode().Type() == fs.ModeSymlink:
		// Nothing is known to be in the way.
	case !info.Mode().IsRegular():
		return fmt.Errorf("link %s: the path is %s, which is never replaced: remove it by hand, or name another path",
			s.path, info.Kind())
	case !s.force:
		return fmt.Errorf(`link %s: the path is a regular file: remove it, or write force: "true" to replace it`, s.path)
	}

	return files.CanPut(s.path, nil, host.Attr{Parents: parentMode})
}
