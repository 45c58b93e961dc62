package mount

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

const (
	mountTimeout = 90 * time.Second // systemd's default
	mounted      = "mounted"
)

// Handler manages one mount point.
type Handler struct{}

// Name returns "mount".
func (Handler) Name() string { return "mount" }

// Params lists the parameters.
func (Handler) Params() []handler.Param {
	return []handler.Param{
		{
			Name:     "path",
			Kind:     "path",
			Required: true,
			Help:     `The mount point. A missing directory is created.`,
		},
		{
			Name: "source",
			Kind: "string",
			Help: `What to mount, as in "LABEL=data", "nas:/export" or "tmpfs". Required unless the mount is absent.`,
		},
		{
			Name: "fstype",
			Kind: "string",
			Help: `The file system type, or "none" for a bind mount. Required unless the mount is absent.`,
		},
		{
			Name:    "options",
			Kind:    "list",
			Default: "defaults",
			Help:    `Comma-separated mount options, as in "nodev,nosuid,nofail".`,
		},
		{
			Name:    "hideContent",
			Kind:    "bool",
			Default: "false",
			Policy:  true,
			Help:    `Whether to allow mounting on a directory that is not empty. The mount hides the files in that directory.`,
		},
		{
			Name:    "ensure",
			Kind:    "enum:present|absent",
			Default: "present",
			Help:    `Whether the file system is mounted, now and at boot. With absent, the mount point directory is not removed.`,
		},
	}
}

// Describe returns the mount point as the one managed object. It also declares that the resource edits /etc/fstab,
// which other mount and swap resources may edit too.
func (Handler) Describe(params map[string]string) handler.Resource {
	return handler.Manages(handler.Object{
		ID:     handler.Claim{Kind: "mount", Name: params["path"]},
		Also:   []handler.Claim{handler.Shared(fstabPath)},
		Absent: params["ensure"] == "absent",
		Live:   true,
	})
}

// Validate reports every missing or invalid parameter.
func (Handler) Validate(params map[string]string) error {
	_, err := readMount(&handler.Values{Params: params, Raw: true})
	return err
}

type mount struct {
	entry
	absent      bool
	hideContent bool
}

var (
	sourceForm  = regexp.MustCompile(`^[^-#\s[:cntrl:]][^[:cntrl:]]*$`)
	fstypeForm  = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]*$`)
	optionsForm = regexp.MustCompile(`^\w[!-+\--~]*(,\w[!-+\--~]*)*$`)
	password    = regexp.MustCompile(`(^|,)(pass|password2?|secret)=`)
)

func readMount(v *handler.Values) (mount, error) {
	m := mount{absent: v.Absent(), hideContent: v.Flag("hideContent")}
	if _, ok := v.Required("path", "/mnt/data"); ok {
		m.path = v.Path("path")
	}

	field := func(key, example string, form *regexp.Regexp) string {
		value, ok := v.Get(key)
		if key != "options" && cmp.Or(v.Params["ensure"], "present") == "present" {
			value, ok = v.Required(key, example)
		}
		if key == "options" {
			value = strings.ReplaceAll(value, "\n", ",") // a YAML list arrives with one item on each line
		}
		if ok && !form.MatchString(value) {
			v.Fail(key, "is not valid in fstab: write it as in %q", example)
		}

		return value
	}

	m.source = field("source", "LABEL=data", sourceForm)
	m.fstype = field("fstype", "ext4", fstypeForm)
	m.options = cmp.Or(field("options", "nodev,nosuid", optionsForm), "defaults")

	if m.fstype == "swap" {
		v.Fail("fstype", "swap cannot be mounted: use the swap handler")
	}

	if m.has("noauto", "remount", "move", "x-systemd.automount") {
		v.Fail("options",
			"noauto, remount, move and x-systemd.automount do not describe a permanent mount: use the line handler for such an entry")
	}

	if password.MatchString(m.options) {
		v.Fail("options", "a password would be visible to every user: use credentials=FILE or secretfile=FILE")
	}

	return m, v.Err()
}

// has reports whether any of the options is set.
func (e entry) has(options ...string) bool {
	return slices.ContainsFunc(strings.Split(e.options, ","), func(o string) bool {
		return slices.Contains(options, o)
	})
}

// Observe returns the field "fstab" for the entry in /etc/fstab, and "live" for the running system.
func (Handler) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	m, err := readMount(req.Values())
	if err != nil {
		return nil, nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	o, err := m.observe(ctx, req)
	return o.declared, o.observed, err
}

func (m mount) observe(ctx context.Context, req handler.Request) (o observation, err error) {
	booted, err := isBooted(req.Files)
	if err != nil {
		return o, err
	}

	table, err := readFstab(req.Files)
	if err != nil {
		return o, err
	}

	want := &m.entry
	state := any(mounted)
	if m.absent {
		want = nil
		state = nil
	}

	o = observeFstab(req.Files, table, m.matcher(req.Files), want)

	var live drift.Field
	if booted {
		live, err = m.live(ctx, req)
		isMounted := live.Value != nil
		mountsOrUnmounts := m.absent == isMounted

		if err != nil {
			live.Value = drift.UnknownFrom(err)
		} else if mountsOrUnmounts && m.holdsState(req.Files) {
			live.Note = "this change would hide " + fstabPath +
				" or Keel's own state while they are in use: edit fstab with the line handler, and reboot"
		} else if mountsOrUnmounts {
			live.Note = m.hiddenContent(req.Files)
		}
	} else {
		o.observed[0].Note = cmp.Or(o.observed[0].Note, m.hiddenContent(req.Files))
	}

	o.addLive(booted, state, live)

	if o.needsPaths(m.absent) {
		o.refuse(m.checkPaths(req.Files, o.isListed))
	}

	if live.Value == mounted {
		return o, m.addUncompared(ctx, req.Query, &o)
	}

	return o, nil
}

// matcher returns a function that reports whether an fstab entry is for this mount point, even if the two paths differ
// by symlinks.
func (m mount) matcher(files *host.View) func(entry) bool {
	mounts, _ := files.Read("/proc/1/mounts", 16<<20) // the file is missing if the root is not booted

	canonical := func(name string) string {
		// Do not resolve a path that is in the kernel's mount table. Such a path contains no symlinks, and accessing a
		// network mount blocks if its server is down.
		if !path.IsAbs(name) || bytes.Contains(mounts, []byte(" "+name+" ")) {
			return name
		}

		// Ignore symlinks that a user controls. Otherwise the user could make the entry of another mount look like the
		// entry of this mount.
		if real := resolved(files, name); real != name && files.CheckFixedWhileMounted(name) == nil {
			return real
		}

		return name
	}

	own := canonical(m.path)

	return func(e entry) bool { return canonical(path.Clean(e.path)) == own }
}

// resolved returns a path with its symlinks resolved, or the unchanged path if it cannot be resolved.
func resolved(files *host.View, name string) string {
	real, _ := files.Resolve(name)
	return cmp.Or(real, name)
}

// hiddenContent returns the reason for refusing a new mount that would hide existing files, or "" if mounting is fine.
func (m mount) hiddenContent(files *host.View) string {
	isBoundToItself := m.has("bind", "rbind") && path.Clean(m.source) == m.path
	if m.absent || m.hideContent || isBoundToItself {
		return ""
	}

	names, err := files.List(m.path)

	switch {
	case host.IsMissing(err), err == nil && len(names) == 0:
		return ""
	case err != nil:
		if info, statErr := files.Stat(m.path); statErr == nil && !info.IsDir() {
			return "" // hiding a single file is the purpose of binding another file over it
		}

		return err.Error()
	default:
		return "the mount would hide " + handler.Listed(names) + " in " + m.path +
			": move them to the new file system first, or set hideContent to true"
	}
}

// holdsState reports whether the mount point contains files that Keel needs during a run: fstab, the host lock, or the
// records of restarts and rollbacks. Mounting or unmounting would replace those files while they are in use.
func (m mount) holdsState(files *host.View) bool {
	dir := resolved(files, m.path)

	return host.OwnPath(dir) || slices.Contains([]string{"/", "/etc", "/run", "/var", "/var/lib"}, dir)
}

// live returns the observed field "live", by comparing the topmost mount at the path with the declaration. The value is
// nil if nothing is mounted.
func (m mount) live(ctx context.Context, req handler.Request) (drift.Field, error) {
	top, err := m.find(ctx, req.Query)
	if err != nil || top == (entry{}) {
		return drift.Field{}, err
	}

	other := drift.Field{Value: top.summary()}
	if m.absent {
		return other, nil
	}

	if same, err := m.sameSource(ctx, req, top); err != nil || !same {
		other.Note = "another file system is mounted there: unmount it first, or correct source and fstype"
		return other, err
	}

	if missing := m.missingOptions(top); len(missing) > 0 {
		return drift.Field{Value: mounted + " without " + strings.Join(missing, ",")}, nil
	}

	return drift.Field{Value: mounted}, nil
}

// find returns the topmost mount at the path, or the zero entry if there is none. The filter arguments are passed on to
// findmnt.
func (m mount) find(ctx context.Context, r command.Runner, filter ...string) (entry, error) {
	argv := []string{"findmnt", "--json", "--list", "--output", "SOURCE,FSTYPE,OPTIONS", "--mountpoint", m.path}
	out, err := query(ctx, r, append(argv, filter...)...)

	exit, ok := errors.AsType[*command.ExitError](err)
	if ok && exit.Code == 1 && exit.Stderr == "" {
		return entry{}, nil
	}
	if err != nil {
		return entry{}, err
	}

	var list struct {
		Filesystems []struct {
			Source  string
			FSType  string
			Options string
		}
	}

	if err := json.Unmarshal([]byte(out), &list); err != nil || len(list.Filesystems) == 0 {
		return entry{}, fmt.Errorf("unexpected output of findmnt: %.100q", out)
	}

	top := list.Filesystems[len(list.Filesystems)-1]
	return entry{source: top.Source, path: m.path, fstype: top.FSType, options: top.Options}, nil
}

func (m mount) sameSource(ctx context.Context, req handler.Request, top entry) (bool, error) {
	virtual := slices.Contains([]string{"tmpfs", "bpf", "hugetlbfs", "proc"}, m.fstype)
	namesDevice := strings.ContainsAny(m.source+top.source, "/=")
	isImageFile := path.IsAbs(m.source) && !strings.HasPrefix(m.source, "/dev/")

	switch {
	case m.has("bind", "rbind"):
		out, err := query(ctx, req.Query, "stat", "-L", "-c", "%d:%i", "--", m.source, m.path)
		source, target, _ := strings.Cut(out, "\n")
		return source == target, err
	case !m.acceptsType(top.fstype):
		return false, nil
	case virtual && !namesDevice:
		return true, nil // the source is only a label
	case isImageFile && strings.HasPrefix(top.source, "/dev/loop"):
		out, err := query(ctx, req.Query, "losetup", "--noheadings", "--output", "NAME", "--associated", m.source)
		return slices.Contains(strings.Fields(out), top.source), err
	}

	match, err := m.find(ctx, req.Query, "--source", m.source) // findmnt resolves symlinks, and tags such as LABEL=data
	return match == top, err
}

// acceptsType reports whether a mounted file system of the given type satisfies the declared fstype.
func (m mount) acceptsType(fstype string) bool {
	negotiated := m.fstype == "nfs" && fstype == "nfs4"
	return m.fstype == "auto" || m.fstype == fstype || negotiated
}

// Ensure mounts, remounts or unmounts the file system, and then updates fstab. In this order, an entry that does not
// work never reaches fstab, where it could stop the next boot.
func (Handler) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	m, err := readMount(c.Values())
	if err != nil {
		return false, err
	}
	if err := ctx.Err(); err != nil {
		return false, err
	}

	c.Query = c.Run // bypass the query cache
	o, err := m.observe(ctx, c.Request)
	if err != nil {
		return false, err
	}
	if err := o.report().Refusal(); err != nil || o.report().InSync() {
		return false, err
	}

	live := o.live()
	if !m.absent && live.Observed == nil {
		if _, err := c.Files.Stat(m.path); host.IsMissing(err) {
			changed, err = c.Tree.Mkdir(m.path, 0o755)
			if err != nil {
				return changed, err
			}
		}

		// In a directory such as /tmp, another user may have created the mount point first.
		if err := c.Files.CheckFixed(m.path); err != nil {
			return changed, err
		}
	}

	if argv := m.command(live); argv != nil {
		if err := m.recordUndo(ctx, c, live); err != nil {
			return changed, err
		}

		if err := change(ctx, c.Run, mountTimeout, argv...); err != nil {
			return changed, err
		}

		now, err := m.live(ctx, c.Request)
		if err != nil {
			return true, err
		}

		changed = changed || now.Value != live.Observed
		if now.Value != live.Declared { // with nofail, mount succeeds even if the device is missing
			return changed, fmt.Errorf("%s exited with 0, but the state of %s is %s: check the source and the options",
				argv[0], m.path, cmp.Or(now.Value, any("not mounted")))
		}
	}

	wrote, err := o.fstab.write(ctx, c.Tree)
	return changed || wrote, err
}

// command returns the command that applies the declaration to the running system, or nil if no command is needed. It
// passes both the source and the target, so that mount(8) ignores the old entry in fstab.
func (m mount) command(live drift.Finding) []string {
	options := m.options
	switch {
	case live.Verdict == drift.NotCompared, m.absent && live.Observed == nil:
		return nil
	case m.absent:
		return []string{"umount", "--", m.path}
	case live.Observed != nil:
		options = "remount," + options
	}

	return []string{"mount", "-t", m.fstype, "-o", options, "--source", m.source, "--target", m.path}
}
