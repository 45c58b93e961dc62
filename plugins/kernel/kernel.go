// Package kernel implements the handlers that configure the Linux and FreeBSD kernels. [Sysctl] manages kernel
// settings, and [Kmod] manages modules. Both change the running kernel, and write the files that apply at the next
// boot. [Reboot] reports that the system's updater has asked for a reboot.
//
// Package plugins/all registers the handlers, and package nodeconfig calls them for the resources of a NodeConfig.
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

// maxText is the size limit, in bytes, of a configuration file or a list of modules.
const maxText = 4 << 20

// stopped is the message shown when Keel skips checking the running kernel, because the managed
// Linux system is not booted.
const stopped = "this root has no /proc/sys, so it is not booted: the value applies at the next boot"

// running reports whether the managed root belongs to a running Linux system, judging by its /proc/sys.
func running(files *host.View) (bool, error) {
	_, err := files.Stat("/proc/sys/kernel")
	if host.IsMissing(err) {
		return false, nil
	}

	return err == nil, err
}

// A config is a configuration file that Keel writes as a whole for one setting or module.
type config struct {
	field     string
	path      string
	text      string // without the last newline; empty if the file must not exist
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

// displayValue converts text to the value of a field. An empty text becomes nil, and a sensitive text a drift.Secret.
func displayValue(text string, sensitive bool) any {
	switch {
	case text == "":
		return nil
	case sensitive:
		return drift.NewSecret([]byte(text))
	}

	return text
}

// observe compares the configuration file with the content that it should have, and returns both
// sides for the drift report. value is the text that the report shows for the correct content.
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

// write writes the file, or removes it if c.text is empty. If a check function is given, it must accept the new content
// before the file is replaced.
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

// lastSysctl is the file that some hosts read at boot after all files in sysctl.d, so its settings
// override theirs.
const lastSysctl = "/etc/sysctl.conf"

// readsLastSysctl reports whether a host may read /etc/sysctl.conf directly at boot, after all files in sysctl.d. A
// host with systemd does not. It reads the file only through a symlink in sysctl.d, which is ordered like any other
// file there. Debian 13 has no such symlink.
func readsLastSysctl(files *host.View) bool {
	_, err := files.Stat("/usr/lib/systemd/systemd-sysctl")

	return err != nil
}

// eachConfigFile calls f with the path and content of each configuration file of a program, such as the files in
// /etc/sysctl.d and /usr/lib/sysctl.d for "sysctl". The include callback selects files by their base name.
//
// The files are visited in the order in which the program reads them, which is by base name. If two directories have a
// file of the same name, only the file in the directory with the higher precedence is visited.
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
			return fmt.Errorf("read %s: the file is larger than %d bytes", name, maxText)
		}

		f(name, string(content))
	}

	return nil
}
