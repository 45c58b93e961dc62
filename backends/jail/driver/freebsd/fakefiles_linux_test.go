package freebsd

import (
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
)

func (h *fakeHost) zfs(args ...string) response {
	last := args[len(args)-1]
	d := h.datasets[last]
	if slices.Contains(args, "quota=0") || slices.Contains(args, "refquota=0") {
		return fails("cannot set property for '%s': use 'none' to disable quota/refquota", last)
	}
	switch args[0] {
	case "get":
		if slices.Contains(args, "available") {
			return response{out: "1073741824\n"}
		}
		if slices.Contains(args, "userrefs") && d != nil {
			return response{out: last + "\t-\n"}
		}
		return h.zfsGet(last)
	case "snapshot":
		of, _, _ := strings.Cut(last, "@")
		if h.datasets[of] == nil {
			return fails("cannot open '%s': dataset does not exist", of)
		}
		if d != nil {
			return fails("cannot create snapshot '%s': dataset already exists", last)
		}
		h.datasets[last] = &fakeDataset{}
	case "create":
		for _, parent := range []string{path.Dir(last), last} {
			if h.datasets[parent] == nil && parent != "." {
				h.datasets[parent] = &fakeDataset{origin: "-"}
				_ = os.MkdirAll(h.root+"/"+parent, 0o755)
				if _, quota, ok := strings.Cut(args[len(args)-2], "quota="); ok && parent == last {
					h.datasets[parent].quota = quota
				}
			}
		}
	case "rename":
		h.datasets[last] = h.datasets[args[1]]
		delete(h.datasets, args[1])
		_ = os.Rename(h.root+"/"+args[1], h.root+"/"+last)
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
		_, d.quota, _ = strings.Cut(args[1], "quota=")
	case "mount":
		switch {
		case d == nil:
			return fails("cannot open '%s': dataset does not exist", last)
		case !d.unmounted:
			return fails("cannot mount '%s': filesystem already mounted", last)
		}
		d.unmounted = false
	case "destroy":
		if args[1] == "-r" {
			maps.DeleteFunc(h.datasets, func(name string, _ *fakeDataset) bool { return strings.HasPrefix(name, last+"/") })
		}
		return h.zfsDestroy(last, args[1] == "-d")
	}
	return response{}
}

func (h *fakeHost) zfsGet(top string) response {
	if h.datasets[top] == nil {
		return fails("cannot open '%s': dataset does not exist", top)
	}
	out := ""
	for _, name := range slices.Sorted(maps.Keys(h.datasets)) {
		if name != top && !strings.HasPrefix(name, top+"/") {
			continue
		}
		d, kind, quota := h.datasets[name], "filesystem", "0"
		if strings.Contains(name, "@") {
			kind, quota = "snapshot", "-"
		} else if d.quota != "" {
			quota = d.quota
		}
		origin := d.origin
		if origin == "" {
			origin = "-"
		}
		out += fmt.Sprintf("%[1]s\ttype\t%[2]s\n%[1]s\tquota\t%[3]s\n%[1]s\torigin\t%[4]s\n", name, kind, quota, origin)
	}
	return response{out: out}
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
		return response{}
	}
	if h.uses("/" + name) {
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
			out += fmt.Sprintf("%s\t%s\t%s\trw\t\t0 0\n", m[0], m[1], strings.Fields(m[2])[0])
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
	return response{}
}
