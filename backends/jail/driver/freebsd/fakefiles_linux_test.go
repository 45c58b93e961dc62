package freebsd

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
)

func (h *fakeHost) zfs(args ...string) response {
	last := args[len(args)-1]
	d := h.datasets[last]
	if slices.Contains(args, "quota=0") || slices.Contains(args, "refquota=0") {
		return fails("cannot set property for '%s': use 'none' to disable quota/refquota", last)
	}
	switch args[0] {
	case "get":
		return h.zfsGet(args[3], args[4:])
	case "list":
		if args[3] == "filesystem" {
			return h.zfsList(last)
		}
		return response{out: strings.Join(h.datasetsWith(last+"@"), "\n")}
	case "inherit":
		delete(d.properties, args[1])
	case "snapshot":
		if len(args) > 2 {
			h.zfs(args[:len(args)-1]...)
		}
		of, _, _ := strings.Cut(last, "@")
		if h.datasets[of] == nil {
			return fails("cannot open '%s': dataset does not exist", of)
		}
		if d != nil {
			return fails("cannot create snapshot '%s': dataset already exists", last)
		}
		h.datasets[last] = &fakeDataset{}
		_ = os.CopyFS(h.root+"/"+last, os.DirFS(h.root+"/"+of))
	case "create":
		for _, parent := range []string{path.Dir(last), last} {
			if h.datasets[parent] == nil && parent != "." {
				h.datasets[parent] = &fakeDataset{origin: "-", unmounted: h.noAutomount}
				_ = os.MkdirAll(h.root+"/"+parent, 0o755)
				if _, quota, ok := strings.Cut(args[len(args)-2], "quota="); ok && parent == last {
					h.datasets[parent].quota = quota
				}
			}
		}
	case "rename":
		return h.zfsRename(args[1], last)
	case "clone":
		args = args[2:] // the quota, the snapshot and the target
		switch {
		case h.datasets[args[1]] == nil:
			return fails("cannot open '%s': dataset does not exist", args[1])
		case d != nil:
			return fails("cannot create '%s': dataset already exists", last)
		}
		h.datasets[last] = &fakeDataset{origin: args[1], quota: strings.TrimPrefix(args[0], "quota=")}
		image, _, _ := strings.Cut(args[1], "@")
		if err := os.CopyFS(h.root+"/"+last, os.DirFS(h.root+"/"+image)); err != nil {
			return fails("%v", err)
		}
	case "set":
		if d == nil {
			return fails("cannot open '%s': dataset does not exist", last)
		}
		d.set(args[1])
	case "mount":
		switch {
		case d == nil:
			return fails("cannot open '%s': dataset does not exist", last)
		case !d.unmounted:
			return fails("cannot mount '%s': filesystem already mounted", last)
		}
		d.unmounted = false
	case "unmount":
		return h.zfsUnmount(last)
	case "destroy":
		if args[1] == "-r" {
			maps.DeleteFunc(h.datasets, func(name string, _ *fakeDataset) bool {
				return strings.HasPrefix(name, last+"/") || strings.HasPrefix(name, last+"@")
			})
		}
		return h.zfsDestroy(last, args[1] == "-d")
	}
	return response{}
}

func (d *fakeDataset) set(assignment string) {
	switch name, value, _ := strings.Cut(assignment, "="); {
	case strings.HasSuffix(name, "quota"):
		d.quota = value
	case d.properties == nil:
		d.properties = properties{name: value}
	default:
		d.properties[name] = value
	}
}

func (d *fakeDataset) get(name, property string) string {
	defaults := properties{
		"type": "filesystem", "guid": name, "origin": d.origin, "refquota": d.quota, "userrefs": "0",
		"mountpoint": "/" + name, "mounted": "yes", "canmount": "on", "jailed": "off", "name": name,
		"available": "1073741824", "referenced": "4096",
	}

	if d.unmounted {
		defaults["mounted"] = "no"
	}

	return cmp.Or(d.properties[property], defaults[property], "-")
}

func (h *fakeHost) datasetsWith(prefix string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h.datasets)), func(name string) bool { return !strings.HasPrefix(name, prefix) })
}

func (h *fakeHost) mountedAt(dir string) string {
	h.mu.Lock()
	defer h.mu.Unlock()

	name := strings.TrimPrefix(dir, h.root+"/")
	if d := h.datasets[name]; d == nil || d.unmounted {
		return "zroot/ROOT/default"
	}

	return name
}

func (h *fakeHost) zfsGet(columns string, args []string) response {
	if args[0] == "-r" { // with -t
		below := slices.DeleteFunc(h.datasetsWith(args[4]+"/"), func(name string) bool { return strings.Contains(name, "@") })
		args = slices.Concat(args[3:], below)
	}

	var out strings.Builder

	for _, name := range args[1:] {
		if h.datasets[name] == nil {
			return fails("cannot open '%s': dataset does not exist", name)
		}

		for property := range strings.SplitSeq(args[0], ",") {
			if columns != "value" {
				fmt.Fprintf(&out, "%s\t%s\t", name, property)
			}

			fmt.Fprintln(&out, h.datasets[name].get(name, property))
		}
	}

	return response{out: out.String()}
}

func (h *fakeHost) zfsList(columns string) (r response) {
	for name, d := range h.datasets {
		var values []string
		for property := range strings.SplitSeq(columns, ",") {
			values = append(values, d.get(name, property))
		}

		r.out += strings.Join(values, "\t") + "\n"
	}

	return r
}

func (h *fakeHost) zfsRename(from, to string) response {
	if h.datasets[from] == nil {
		return fails("cannot open '%s': dataset does not exist", from)
	}

	for _, name := range append(h.datasetsWith(from+"@"), from) {
		renamed := to + strings.TrimPrefix(name, from)

		h.datasets[renamed] = h.datasets[name]
		delete(h.datasets, name)
		_ = os.Rename(h.root+"/"+name, h.root+"/"+renamed)
	}

	for _, d := range h.datasets {
		if d.origin == from {
			d.origin = to
		}
	}

	return response{}
}

func (h *fakeHost) zfsUnmount(name string) response {
	d := h.datasets[name]

	switch {
	case d == nil:
		return fails("cannot open '%s': dataset does not exist", name)
	case d.unmounted:
		return fails("cannot unmount '%s': not currently mounted", name)
	case h.uses("/"+name) || d.properties["busy"] != "":
		return fails("cannot unmount '/%s': pool or dataset is busy", name)
	}

	d.unmounted = true

	return response{}
}

func (h *fakeHost) zfsDestroy(name string, later bool) response {
	d := h.datasets[name]
	if d == nil {
		return fails("cannot open '%s': dataset does not exist", name)
	}
	cloned := func(snapshot string) bool {
		for _, other := range h.datasets {
			if other.origin == snapshot {
				return true
			}
		}
		return false
	}
	if strings.Contains(name, "@") {
		if cloned(name) {
			d.dying = later
			return response{}
		}
		delete(h.datasets, name)
		_ = os.RemoveAll(h.root + "/" + name)
		return response{}
	}
	if len(h.datasetsWith(name+"@"))+len(h.datasetsWith(name+"/")) > 0 {
		return fails("cannot destroy '%s': filesystem has children", name)
	}
	if h.uses("/"+name) || d.properties["busy"] != "" {
		return fails("cannot unmount '/%s': pool or dataset is busy", name)
	}
	delete(h.datasets, name)
	_ = os.RemoveAll(h.root + "/" + name)
	if from := h.datasets[d.origin]; from != nil && from.dying && !cloned(d.origin) {
		delete(h.datasets, d.origin)
	}
	return response{}
}

// uses reports whether a jail, a process or a mount uses a directory.
func (h *fakeHost) uses(dir string) bool {
	for _, c := range h.jails {
		if c.root == dir {
			return true
		}
	}
	return slices.Contains(h.dying, dir) || slices.ContainsFunc(h.mounts, func(m [3]string) bool { return m[0] == dir || strings.HasPrefix(m[1], dir+"/") })
}

func (h *fakeHost) mount(argv ...string) response {
	last := argv[len(argv)-1]
	switch {
	case argv[0] == umountPath:
		for i, m := range slices.Backward(h.mounts) {
			if m[1] == last {
				h.mounts = slices.Delete(h.mounts, i, i+1)
				return response{}
			}
		}
		if link, err := os.Readlink(h.root + last); err == nil {
			return h.mount(umountPath, link)
		}
		return fails("umount: %s: not a file system root directory", last)
	case last == "-p":
		out := "zroot/ROOT/default\t/\t\t\tzfs\trw,noatime,nfsv4acls \t0 0\ndevfs\t\t\t/dev\t\t\tdevfs\trw\t\t0 0\n"
		for _, m := range h.mounts {
			kind, options, _ := strings.Cut(m[2], "\t")
			out += fmt.Sprintf("%s\t%s\t%s\t%s\t\t0 0\n", m[0], m[1], kind, cmp.Or(options, "rw"))
		}
		return response{out: out}
	}
	for _, dir := range argv[5:] {
		if dir == "tmpfs" {
			continue
		}
		if _, err := os.Stat(h.root + dir); err != nil && !strings.HasPrefix(dir, h.own) {
			return fails("mount_nullfs: %s: No such file or directory", dir)
		}
	}
	h.mounts = append(h.mounts, [3]string{argv[5], last, "nullfs\t" + argv[4]})
	h.showAt(last, argv[5])
	return response{}
}

// showAt records which file a new mount shows. Like the kernel, it follows the symlinks in the source.
func (h *fakeHost) showAt(target, source string) {
	if h.duringMount != nil {
		defer h.duringMount()()
	}

	if info, err := os.Stat(h.root + source); err == nil {
		h.shown.Store(target, fileIdentity{inode: info.Sys().(*syscall.Stat_t).Ino})
	}
}

func (h *fakeHost) identify(root, path string) (fileIdentity, error) {
	if shown, isTarget := h.shown.Load(path); isTarget {
		return shown.(fileIdentity), nil
	}

	return identify(root, path)
}
