// Package kernel manages settings and modules of the Linux and FreeBSD kernels, now and at boot.
package kernel

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// maxText is the maximum size of a configuration file and of a list of modules.
const maxText = 4 << 20

// stopped is the reason why the running kernel is not compared.
const stopped = "this root has no /proc/sys, so it is not booted: the value applies at the next boot"

// running reports whether the kernel of a Linux root runs.
func running(files *host.View) (bool, error) {
	_, err := files.Stat("/proc/sys/kernel")
	if host.IsMissing(err) {
		return false, nil
	}

	return err == nil, err
}

// A config is a configuration file that belongs to one NodeConfig.
type config struct {
	field     string
	path      string
	text      string // without the last newline; empty: there is no file
	sensitive bool
}

func (c config) content() string { return "# Managed by Keel.\n" + c.text + "\n" }

func (c config) attr() host.Attr {
	mode := fs.FileMode(0o644)
	if c.sensitive {
		mode = 0o600
	}

	return host.Attr{Mode: &mode, Parents: 0o755, Private: c.sensitive}
}

// displayValue returns the value of a field.
func displayValue(text string, sensitive bool) any {
	switch {
	case text == "":
		return nil
	case sensitive:
		return drift.NewSecret([]byte(text))
	}

	return text
}

// observe returns the field of the file on both sides. value is the declared one.
func (c config) observe(files *host.View, value string) (declared, observed drift.Field) {
	path := drift.Path{c.field}
	declared = drift.Field{Path: path, Value: displayValue(value, c.sensitive)}
	observed = drift.Field{Path: path}
	content, err := files.Read(c.path, maxText)

	switch {
	case host.IsMissing(err):
		observed.Value = nil
	case err != nil:
		observed.Value = drift.UnknownFrom(err)
		return declared, observed
	case c.text != "" && string(content) == c.content():
		observed.Value = declared.Value
		return declared, observed
	default:
		observed.Value = "other content in " + c.path
	}

	switch {
	case c.text != "":
		err = files.CanPut(c.path, []byte(c.content()), c.attr())
	case observed.Value != nil:
		err = files.CanRemove(c.path)
	default:
		err = nil
	}

	if err != nil {
		observed.Note = err.Error()
	}

	return declared, observed
}

// write makes the file as declared. check must accept new content; nil: none.
func (c config) write(
	ctx context.Context,
	tree *host.Tree,
	check func(ctx context.Context, path string) error,
) (changed bool, err error) {
	if c.text == "" {
		return tree.Remove(c.path)
	}

	attr := c.attr()
	attr.Check = check
	return tree.Put(ctx, c.path, strings.NewReader(c.content()), attr)
}

// lastSysctl is read after all others, if at all.
const lastSysctl = "/etc/sysctl.conf"

// readsLastSysctl reports whether a host may read lastSysctl at boot. systemd only does through a link in sysctl.d,
// which counts as any other file there. Debian 13 has no such link.
func readsLastSysctl(files *host.View) bool {
	_, err := files.Stat("/usr/lib/systemd/systemd-sysctl")

	return err != nil
}

// eachConfigFile calls f with each file of directories such as /etc/sysctl.d, in the order in
// which programs read them: by name. A name in an earlier directory hides that in a later one.
// include selects files by their base name.
func eachConfigFile(files *host.View, program string, include func(name string) bool, f func(name, text string)) error {
	paths := map[string]string{}
	for _, dir := range []string{"/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"} {
		dir += "/" + program + ".d"
		names, err := files.List(dir)
		if err != nil && !host.IsMissing(err) {
			return err
		}

		for _, name := range names {
			_, hidden := paths[name]
			if !hidden && include(name) && strings.HasSuffix(name, ".conf") {
				paths[name] = path.Join(dir, name)
			}
		}
	}

	order := []string{}
	for _, name := range slices.Sorted(maps.Keys(paths)) {
		order = append(order, paths[name])
	}

	if program == "sysctl" && readsLastSysctl(files) {
		order = append(order, lastSysctl)
	}

	for _, name := range order {
		info, content, err := files.Load(name, true, maxText)
		switch {
		case host.IsMissing(err), err == nil && !info.Mode().IsRegular(): // such as a symlink to /dev/null
			continue
		case err != nil:
			return err
		case content == nil:
			return fmt.Errorf("read %s: it is larger than %d bytes", name, maxText)
		}

		f(name, string(content))
	}

	return nil
}
