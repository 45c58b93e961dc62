package file

import (
	"cmp"
	"context"
	"errors"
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

// Directory is the handler for directories. With the parameter purge, it also removes the files in a directory that no
// NodeConfig manages and no package owns.
type Directory struct{ unowned Unowned }

// Unowned is a function that filters files down to the ones that no installed package owns.
type Unowned func(ctx context.Context, req handler.Request, files []string) ([]string, error)

// NewDirectory returns the handler. Before a purge removes a file, the handler calls the given function to check that
// no package owns the file.
func NewDirectory(unowned Unowned) Directory { return Directory{unowned} }

// Name returns "directory".
func (Directory) Name() string { return "directory" }

// Params lists the parameters.
func (Directory) Params() []handler.Param {
	return []handler.Param{
		{
			Name:     "path",
			Kind:     "path",
			Required: true,
			Help:     `The path of the directory. A symlink to a directory is followed.`,
		},
		{
			Name: "mode",
			Kind: "mode",
			Help: `Permissions in octal, as in "0750". If omitted, a new directory gets 0755, and an existing directory keeps its mode.`,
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
		{
			Name:    "ensure",
			Kind:    "enum:present|absent",
			Default: "present",
			Help:    `Whether the directory exists. With absent, the directory is removed only if it is empty.`,
		},
		{
			Name:    "purge",
			Kind:    "bool",
			Default: "false",
			Help:    `Whether to remove files and symlinks directly in the directory that no NodeConfig manages and no package owns.`,
		},
	}
}

// Describe reports that the resource manages the directory in the parameter "path". If that path is
// a symlink, the resource manages both the symlink and its destination.
func (Directory) Describe(params map[string]string) handler.Resource {
	return handler.Manages(handler.Object{
		ID:        handler.Path(params["path"]),
		Also:      []handler.Claim{handler.File(params["path"])},
		Absent:    params["ensure"] == "absent",
		Container: true,
	}).OwnedBy(params["owner"], params["group"])
}

// Validate reports every missing or invalid parameter.
func (Directory) Validate(values map[string]string) error {
	_, _, err := readDirectory(&params{&handler.Values{Params: values, Raw: true}})
	return err
}

func readDirectory(p *params) (want desired, purge bool, err error) {
	p.path(&want)
	want.absent = p.Absent()
	p.mode(&want, fs.ModeSetgid|fs.ModeSticky)
	want.owner = p.account("owner", accounts.Users())
	want.group = p.account("group", accounts.Groups())
	want.link = host.Follow

	purge = p.Flag("purge")
	if purge && want.absent {
		p.Fail("purge", "cannot purge an absent directory: remove purge, or write ensure: present")
	} else if purge && purgeUnsafe(want.path) {
		p.Fail("purge", "%s", purgeUnsafeReason(p.Show(want.path)))
	}

	return want, purge, p.Err()
}

// purgeUnsafe reports whether a directory holds essential files that belong to no package, so
// that purging it would break the system.
func purgeUnsafe(dir string) bool {
	if dir == "" {
		return false // the path is still an unrendered template
	}

	trees := []string{
		"/boot", "/dev", "/etc/keel", "/etc/kubernetes", "/etc/rancher", "/etc/runlevels", "/proc",
		"/sys", "/var/lib",
	}
	for _, tree := range trees {
		if strings.HasPrefix(dir+"/", tree+"/") {
			return true
		}
	}

	switch dir {
	case "/etc/alternatives", "/etc/apt", "/etc/default", "/etc/netplan", "/etc/network", "/etc/pam.d",
		"/etc/security", "/etc/ssh", "/etc/ssl/certs", "/etc/ssl/private", "/etc/sysconfig", "/etc/systemd/system":
		return true
	case "/etc/cni/net.d", "/etc/containerd", "/opt/bin", "/opt/cni/bin": // needed by a Kubernetes node
		return true
	}

	if boot, err := path.Match("/etc/rc?.d", dir); boot && err == nil {
		return true // the links that start services at boot
	}

	if kind := path.Ext(dir); kind == ".wants" || kind == ".requires" {
		return true // the links that systemctl enable creates, also on behalf of the service handler
	}

	return slices.Contains([]string{"/", "/usr", "/usr/local", "/var"}, path.Dir(dir))
}

func purgeUnsafeReason(dir string) string {
	return "is refused for " + dir + ": the system needs files there that no package owns: purge a subdirectory instead"
}

// Observe returns the field "type", and the fields "mode", "owner" and "group" if they are declared. With purge, the
// field "unmanaged" lists the files that Ensure would remove.
func (d Directory) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	w, purge, err := readDirectory(&params{req.Values()})
	if err != nil {
		return nil, nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	seen := observation{files: req.Files, want: w}
	info, err := w.directory(req.Files)

	attribute := func(name string, want any, value func() any) {
		switch {
		case host.IsMissing(err):
			seen.field(name, want, nil)
		case err != nil:
			seen.field(name, want, drift.UnknownFrom(err))
		default:
			seen.field(name, want, value())
		}
	}

	var kind any = "a directory"
	if w.absent {
		kind = nil
	}

	attribute("type", kind, func() any { return info.Kind() })

	if w.mode != nil && !w.absent {
		attribute("mode", octal(*w.mode), func() any { return octal(info.Mode() & (fs.ModePerm | *w.mode)) })
	}
	if w.owner.named() && !w.absent {
		attribute("owner", w.owner.text, func() any { return w.owner.observed(req.Files, info.UID) })
	}
	if w.group.named() && !w.absent {
		attribute("group", w.group.text, func() any { return w.group.observed(req.Files, info.GID) })
	}

	seen.predictRefusal(func() error { return w.directoryRefusal(req.Files) })

	if purge {
		seen.unmanaged(d.unmanaged(ctx, req, w.path))
	}

	return seen.declared, seen.observed, nil
}

// unmanaged reports strays, the files that a purge would remove, as drift in the field "unmanaged".
// If listing them failed with err, the field is reported as unknown.
func (o *observation) unmanaged(strays []unmanagedFile, err error) {
	if err != nil {
		o.field("unmanaged", []string{}, drift.UnknownFrom(err))
		return
	}

	paths := make([]string, len(strays))
	for i, stray := range strays {
		paths[i] = stray.path
	}

	o.field("unmanaged", []string{}, paths)
	if len(paths) > 0 {
		o.declared[len(o.declared)-1].Display = "nothing" // makes the plan list the files
	}
}

// directory returns the metadata of the path. It follows a symlink, unless the directory is declared absent.
func (d desired) directory(files *host.View) (host.Info, error) {
	if d.absent {
		return files.Lstat(d.path)
	}
	return files.Stat(d.path)
}

// attributes reports whether a mode, owner or group is declared.
func (d desired) attributes() bool {
	return d.mode != nil || d.owner.named() || d.group.named()
}

// directoryRefusal returns the reason why the directory cannot be created, changed or removed, or nil if it can.
func (d desired) directoryRefusal(files *host.View) error {
	info, err := d.directory(files)
	switch {
	case host.IsMissing(err) && d.absent:
		return nil
	case host.IsMissing(err):
		if _, err := d.attr(files, false); err != nil {
			return err
		}
		return files.CanPut(d.path, nil, host.Attr{Parents: parentMode})
	case err != nil:
		return err
	case !info.IsDir():
		return fmt.Errorf("%s is %s, not a directory: remove it by hand, or name another path", d.path, info.Kind())
	case d.absent:
		names, err := files.List(d.path)
		if len(names) > 0 {
			return fmt.Errorf("remove %s: the directory is not empty: remove its contents first, such as %s", d.path, names[0])
		}

		if err != nil {
			return err
		}

		return files.CanRemove(d.path)
	}

	attr, err := d.attr(files, false)
	if err != nil || !d.attributes() {
		return err
	}

	return files.CanChattr(d.path, attr)
}

// An unmanagedFile is a file that a purge would remove. Its metadata is read before the package manager is queried, so
// that removeStrays can detect a file that was replaced in the meantime.
type unmanagedFile struct {
	path string
	host.Info
}

// unmanaged returns the regular files and symlinks directly in dir that no NodeConfig manages and no package owns. It
// skips files that are mount points.
func (d Directory) unmanaged(ctx context.Context, req handler.Request, dir string) (strays []unmanagedFile, err error) {
	dir, err = req.Files.Resolve(dir)
	if host.IsMissing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	names, err := req.Files.List(dir)
	if host.IsMissing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	aliases, err := req.Files.Paths(dir)
	if err != nil {
		return nil, fmt.Errorf("purge %s: %w", dir, err)
	}
	if i := slices.IndexFunc(aliases, purgeUnsafe); i >= 0 {
		return nil, errors.New("purge " + purgeUnsafeReason(aliases[i]))
	}

	files, infos, err := filesAndSymlinks(req.Files, dir, names)
	if err != nil {
		return nil, err
	}

	files, claimsErr := req.Unclaimed(files)
	files, err = d.unownedByAnyPath(ctx, req, files, aliases)
	if err != nil {
		return nil, fmt.Errorf("purge %s: %w", dir, cmp.Or(claimsErr, err))
	}

	var strayNames []string
	for _, file := range files {
		name := path.Base(file)

		err := req.Files.Purging().CanRemove(path.Join(dir, name))
		if host.IsBusy(err) { // the file is a mount point
			continue
		}
		if err != nil {
			return nil, err
		}

		strays = append(strays, unmanagedFile{path.Join(dir, name), infos[name]})
		strayNames = append(strayNames, name)
	}

	if claimsErr != nil && len(strays) > 0 { // unknown claims only matter if there is something to remove
		return nil, fmt.Errorf("purge %s of %s: %w", dir, handler.Listed(strayNames), claimsErr)
	}

	return strays, nil
}

// filesAndSymlinks selects the regular files and symlinks among the named entries of dir. It returns their paths, and
// their metadata by base name.
func filesAndSymlinks(view *host.View, dir string, names []string) ([]string, map[string]host.Info, error) {
	paths := []string{}
	infos := map[string]host.Info{}

	for _, name := range names {
		info, err := view.Lstat(path.Join(dir, name))
		if host.IsMissing(err) {
			continue
		}
		if err != nil {
			return nil, nil, err
		}

		if info.Mode().IsRegular() || info.Mode().Type() == fs.ModeSymlink {
			paths = append(paths, path.Join(dir, name))
			infos[name] = info
		}
	}

	return paths, infos, nil
}

// unownedByAnyPath returns the files that no package owns. The aliases are the paths that lead to the files' directory,
// such as /lib/x and /usr/lib/x. A package may list a file under any of them, so each alias is queried.
func (d Directory) unownedByAnyPath(
	ctx context.Context,
	req handler.Request,
	files, aliases []string,
) (_ []string, err error) {
	for _, alias := range aliases {
		if len(files) == 0 {
			break
		}

		for i, file := range files {
			files[i] = path.Join(alias, path.Base(file))
		}

		files, err = d.unowned(ctx, req, files)
		if err != nil {
			return nil, err
		}
	}

	return files, nil
}

// Ensure creates or removes the directory, or corrects its mode and owner. With purge, it then removes the unmanaged
// files, and reports each removal in a note.
func (d Directory) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	want, purge, err := readDirectory(&params{c.Values()})
	if err != nil {
		return false, err
	}
	if err := ctx.Err(); err != nil {
		return false, err
	}

	if err := want.directoryRefusal(c.Files); err != nil {
		return false, err
	}

	if want.absent {
		return c.Tree.Remove(want.path)
	}

	var strays []unmanagedFile
	if purge {
		req := c.Request
		req.Query = c.Run // bypass the query cache

		strays, err = d.unmanaged(ctx, req, want.path)
		if err != nil {
			return false, err
		}
	}

	changed, err = want.makeDirectory(c)
	if err != nil || len(strays) == 0 {
		return changed, err
	}

	if err := c.Settled(); err != nil {
		return changed, err
	}

	removed, err := removeStrays(ctx, c, strays)
	return changed || removed, err
}

// removeStrays removes the files that have not changed since they were listed.
func removeStrays(ctx context.Context, c handler.Call, strays []unmanagedFile) (changed bool, err error) {
	for _, stray := range strays {
		if err := ctx.Err(); err != nil {
			return changed, err
		}

		now, err := c.Files.Lstat(stray.path)
		untouched := err == nil && now.Inode() == stray.Inode() && now.ModTime().Equal(stray.ModTime())
		if !untouched {
			continue // another program, such as a package manager, has just changed or removed the file
		}

		gone, err := c.Tree.Purging().Remove(stray.path)
		if gone {
			changed = true
			c.Note("removed " + stray.path + ", which no NodeConfig manages and no package owns")
		}
		if err != nil {
			return changed, err
		}
	}

	return changed, nil
}

func (d desired) makeDirectory(c handler.Call) (changed bool, err error) {
	attr, err := d.attr(c.Files, false)
	if err != nil {
		return false, err
	}

	mode := parentMode
	if d.mode != nil {
		mode = *d.mode
	}

	changed, err = c.Tree.Mkdir(path.Dir(d.path), parentMode)
	if err != nil {
		return changed, err
	}

	made, err := c.Tree.Mkdir(d.path, mode)
	changed = changed || made
	if err != nil {
		return changed, err
	}

	if !d.attributes() {
		return changed, nil
	}

	fixed, err := c.Tree.Chattr(d.path, attr)
	return changed || fixed, err
}

// Reversible implements handler.Reverter. Every change to a directory can be undone.
func (Directory) Reversible(map[string]string, drift.Report) bool { return true }
