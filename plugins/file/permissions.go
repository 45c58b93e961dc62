package file

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// maxVisited limits how many directory entries one permissions resource may examine.
const maxVisited = 100_000

// Permissions is the handler for the modes and owners of the files that match a pattern.
type Permissions struct{ handler.AlwaysReversible }

// Name returns "permissions".
func (Permissions) Name() string { return "permissions" }

// Params lists the parameters.
func (Permissions) Params() []handler.Param {
	return []handler.Param{
		{
			Name:     "path",
			Kind:     "path",
			Required: true,
			Help:     `A pattern with *, ? and [a-z], as in "/etc/kubernetes/pki/*.key". The path component ** matches any number of directories.`,
		},
		{
			Name:    "type",
			Kind:    "enum:file|directory|any",
			Default: "file",
			Help:    `What is changed: regular files, directories or both.`,
		},
		{
			Name: "mode",
			Kind: "mode",
			Help: `Permissions in octal, as in "0600", or a change as for chmod, as in "go-w" or "u=rwX,g=rX,o=".`,
		},
		{
			Name: "owner",
			Kind: "user",
			Help: `The owner by name or number. If omitted, it is not managed.`,
		},
		{
			Name: "group",
			Kind: "string",
			Help: `The group by name or number. If omitted, it is not managed.`,
		},
	}
}

// Describe identifies what the resource manages by its path pattern. It cannot list the matching
// files, because it has no access to the host.
func (Permissions) Describe(params map[string]string) handler.Resource {
	pattern := cmp.Or(params["type"], "file") + " " + params["path"]
	id := handler.Claim{Kind: "permissions", Name: pattern}

	return handler.Manages(handler.Object{ID: id}).OwnedBy(params["owner"], params["group"])
}

// Validate reports every missing or invalid parameter.
func (Permissions) Validate(values map[string]string) error {
	_, err := readPermissions(&params{&handler.Values{Params: values, Raw: true}})
	return err
}

// permissions are the declared attributes of the files that match the path.
type permissions struct {
	desired
	change symbolicMode // set instead of mode for a value such as "go-w"
	kind   string
}

func readPermissions(p *params) (permissions, error) {
	want := permissions{kind: "file"}

	p.path(&want.desired)
	want.owner = p.account("owner", accounts.Users())
	want.group = p.account("group", accounts.Groups())

	if _, err := path.Match(want.path, ""); err != nil {
		p.Fail("path", "%s is not a pattern: close its [", p.Show(want.path))
	} else if dir, _ := want.splitPattern(); dir == "/" && isPattern(want.path) {
		p.Fail("path", "%s could match any part of the system: begin it with a directory", p.Show(want.path))
	}

	if kind, ok := p.Get("type"); ok {
		want.kind = kind
		if kind != "file" && kind != "directory" && kind != "any" {
			p.Fail("type", `%s is not known: write "file", "directory" or "any"`, p.Show(kind))
		}
	}

	if text, ok := p.Get("mode"); ok && accounts.IsNumber(text) {
		p.mode(&want.desired, 0)
	} else if ok {
		want.change, ok = parseSymbolicMode(text)
		if !ok {
			p.Fail("mode", `%s is not a mode: write it as in "0644" or "go-w"`, p.Show(text))
		}
	}

	if p.Params["mode"]+p.Params["owner"]+p.Params["group"] == "" {
		p.Fail("mode", "at least one of mode, owner and group is required")
	}

	return want, p.Err()
}

func isPattern(text string) bool { return strings.ContainsAny(text, `*?[\`) }

// splitPattern splits the path into its leading directory without wildcards, and the remaining components. For example,
// /etc/ssl/*/*.key becomes "/etc/ssl" and ["*", "*.key"].
func (p permissions) splitPattern() (dir string, names []string) {
	dir = p.path

	for dir != "" && (names == nil || isPattern(dir)) {
		names = append([]string{path.Base(dir)}, names...)
		dir = path.Dir(dir)
	}

	return dir, names
}

// A correction is a file whose mode, owner or group differs, together with the attributes that it must get.
type correction struct {
	path string
	info host.Info
	attr host.Attr
}

// A survey is the result of searching for the files that match a pattern. It collects errors instead of stopping at the
// first, so that one user's unchangeable file does not prevent the correction of all other files.
type survey struct {
	// corrections lists each directory after its contents, because the directory's new mode could make the contents
	// unreachable.
	corrections []correction
	// unreachable holds an error for each path that could not be examined.
	unreachable []error
}

// refusal returns an error if Keel can correct none of the files that differ.
func (s survey) refusal(files *host.View) error {
	var failures []error

	for _, c := range s.corrections {
		err := files.CanChattr(c.path, c.attr)
		if err == nil {
			return nil
		}

		failures = append(failures, err)
	}

	return summarize(failures)
}

// summarize returns the first error, extended by the number of further errors. It returns nil if there are none.
func summarize(failures []error) error {
	if len(failures) < 2 {
		return cmp.Or(failures...)
	}

	return fmt.Errorf("%w; %d more files failed", failures[0], len(failures)-1)
}

// survey finds the matching files whose mode, owner or group differs from the declared one. It follows symlinks only in
// the part of the pattern before the first wildcard, such as /etc/ssl in /etc/ssl/*/*.key.
func (p permissions) survey(ctx context.Context, files *host.View) (s survey, err error) {
	declared, err := p.attr(files, false)
	if err != nil {
		return s, err
	}

	dir, names := p.splitPattern()

	dir, err = files.Resolve(dir)
	if host.IsMissing(err) {
		return s, nil
	}
	if err != nil {
		return s, err
	}

	if slices.Equal(names, []string{"**"}) || slices.Equal(names, []string{"**", "*"}) {
		declared.WholeTree = dir
	}

	walker := globWalker{files: files, seen: map[string]bool{}}
	walker.found = func(name string, info host.Info) {
		if attr, differs := p.attrFor(info, declared); differs {
			s.corrections = append(s.corrections, correction{path: name, info: info, attr: attr})
		}
	}

	err = walker.walk(ctx, dir, names)
	s.unreachable = walker.unreachable

	depth := func(c correction) int { return strings.Count(c.path, "/") }
	slices.SortStableFunc(s.corrections, func(a, b correction) int { return depth(b) - depth(a) })

	return s, err
}

// attrFor returns the attributes that a file must have, and reports whether its current attributes differ.
func (p permissions) attrFor(info host.Info, declared host.Attr) (attr host.Attr, differs bool) {
	selected := (info.Mode().IsRegular() && p.kind != "directory") || (info.IsDir() && p.kind != "file")
	if !selected {
		return attr, false
	}

	attr = host.Attr{Mode: declared.Mode, UID: declared.UID, GID: declared.GID, Last: host.Refuse, NoLinks: true}
	attr.WholeTree = declared.WholeTree

	if p.change != nil {
		attr.Mode = new(p.change.apply(info.Mode()))
		attr.KeepSpecial = true
	}

	compared := fs.ModePerm
	if !attr.KeepSpecial && !info.IsDir() {
		compared |= fs.ModeSetuid | fs.ModeSetgid | fs.ModeSticky
	}

	otherMode := attr.Mode != nil && *attr.Mode != info.Mode()&compared
	otherOwner := attr.UID != nil && *attr.UID != info.UID
	otherGroup := attr.GID != nil && *attr.GID != info.GID

	return attr, otherMode || otherOwner || otherGroup
}

// A globWalker finds the files that match a pattern, without following a symlink.
type globWalker struct {
	files       *host.View
	found       func(name string, info host.Info)
	seen        map[string]bool
	visited     int
	unreachable []error
}

func (g *globWalker) walk(ctx context.Context, dir string, pattern []string) error {
	if pattern[0] == "**" && len(pattern) > 1 {
		if err := g.walk(ctx, dir, pattern[1:]); err != nil {
			return err
		}
	}

	names := pattern[:1]
	if isPattern(pattern[0]) {
		var err error

		names, err = g.files.List(dir)
		if err != nil && !host.IsMissing(err) {
			g.unreachable = append(g.unreachable, err)
		}
	}

	for _, name := range names {
		g.visited++
		if g.visited > maxVisited {
			return fmt.Errorf("the pattern covers more than %d files: narrow it", maxVisited)
		}

		if matches, _ := path.Match(pattern[0], name); matches {
			if err := g.visit(ctx, path.Join(dir, name), pattern); err != nil {
				return err
			}
		}
	}

	return ctx.Err()
}

// visit handles the file name, which matches pattern[0], during a glob search. It reports the file
// as found if the pattern ends there, and searches inside a directory if the pattern continues.
func (g *globWalker) visit(ctx context.Context, name string, pattern []string) error {
	info, err := g.files.Lstat(name)
	if host.IsMissing(err) || host.OwnPath(name) {
		return nil
	}
	if err != nil {
		g.unreachable = append(g.unreachable, err)
		return nil
	}

	if len(pattern) == 1 && !g.seen[name] {
		g.seen[name] = true
		g.found(name, info)
	}

	switch {
	case !info.IsDir():
		return nil
	case pattern[0] == "**":
		return g.walk(ctx, name, pattern)
	case len(pattern) > 1:
		return g.walk(ctx, name, pattern[1:])
	default:
		return nil
	}
}

// Observe returns the field "files", which lists the matching files whose attributes differ.
func (Permissions) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	want, err := readPermissions(&params{req.Values()})
	if err != nil {
		return nil, nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	const asDeclared = "as declared"

	seen := observation{}

	found, err := want.survey(ctx, req.Files)
	if err == nil && len(found.corrections) == 0 {
		err = summarize(found.unreachable)
	}

	var described []string
	for _, c := range found.corrections {
		described = append(described, fmt.Sprintf("%s (%s %d:%d)", c.path, octal(c.info.Mode()), c.info.UID, c.info.GID))
	}

	switch {
	case err != nil:
		seen.field("files", asDeclared, drift.UnknownFrom(err))
	case len(described) == 0:
		seen.field("files", asDeclared, asDeclared)
	default:
		seen.field("files", asDeclared, handler.Listed(described))
	}

	seen.predictRefusal(func() error { return found.refusal(req.Files) })

	return seen.declared, seen.observed, nil
}

// Ensure corrects as many files as it can. It returns an error if any file could not be examined or corrected.
func (Permissions) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	want, err := readPermissions(&params{c.Values()})
	if err != nil {
		return false, err
	}

	found, err := want.survey(ctx, c.Files)
	if err != nil {
		return false, err
	}

	failures := found.unreachable

	for _, one := range found.corrections {
		if err := ctx.Err(); err != nil {
			return changed, err
		}

		corrected, err := c.Tree.Chattr(one.path, one.attr)
		changed = changed || corrected

		if err != nil {
			failures = append(failures, err)
		}
	}

	return changed, summarize(failures)
}
