package network

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// A networkFile is a .network file of systemd-networkd with its drop-ins.
type networkFile struct {
	conf.Network
	source string
}

// networkdInterfaces returns the interfaces that systemd-networkd configures. If the list may be
// incomplete, the second result says why. It ignores the distribution's .network files under /usr,
// but does read drop-ins there.
func networkdInterfaces(insp observe.Inspector) ([]conf.Interface, *drift.Unknown) {
	files, problem := networkFiles(insp)
	if problem != nil {
		return nil, problem
	}

	var names []string
	if insp.Live {
		names, problem = insp.List("/sys/class/net")
		if problem != nil {
			return nil, problem
		}
	}

	named, incomplete := matchedNames(files, insp.Live)
	names = append(names, named...)
	slices.Sort(names)

	var found []conf.Interface
	for _, name := range slices.Compact(names) {
		first := slices.IndexFunc(files, func(f networkFile) bool { return f.Conditions || f.Matches(name) })
		if first < 0 || name == "lo" {
			continue
		}

		file := files[first]
		if file.Conditions {
			found = append(found, conf.Interface{
				Name:    name,
				Source:  file.source,
				Problem: file.source + otherConditions,
			})
		} else {
			found = append(found, file.Interfaces(file.source, name)...)
		}
	}

	return found, incomplete
}

const otherConditions = " has [Match] conditions other than Name=, which keel does not evaluate"

// matchedNames returns the interface names that the .network files list literally in Name=. If the
// files may match further interfaces, incomplete says why. A pattern such as eth* does not count if
// live is true, because the caller then tests it against the kernel's interfaces.
func matchedNames(files []networkFile, live bool) (names []string, incomplete *drift.Unknown) {
	for _, f := range files {
		for _, name := range f.Names {
			if !strings.ContainsAny(name, "*?[!") {
				names = append(names, name)
			} else if !live && incomplete == nil {
				incomplete = observe.Unknownf(drift.Offline,
					"%s configures the interfaces that match %s, which can only be determined on the live system",
					f.source, name)
			}
		}

		if f.Conditions && incomplete == nil {
			incomplete = &drift.Unknown{Kind: drift.Unsupported, Reason: f.source + otherConditions}
		}
	}

	return names, incomplete
}

var addressSetting = regexp.MustCompile(`(?m)^\s*(Address|Gateway|DHCP|IPv6AcceptRA|Unmanaged)\s*=`)

// networkFiles returns the files in the order in which systemd-networkd tries them.
func networkFiles(insp observe.Inspector) ([]networkFile, *drift.Unknown) {
	dirs := []string{"/etc/systemd/network", "/run/systemd/network", "/usr/lib/systemd/network"}
	names, problem := layeredFiles(insp, dirs[:2], "", ".network")
	if problem != nil {
		return nil, problem
	}

	var files []networkFile
	for _, name := range names {
		if insp.ResolveLinks(name) == "/dev/null" {
			continue // a symlink to /dev/null masks the file
		}

		more, problem := layeredFiles(insp, dirs, path.Base(name)+".d", ".conf")
		if problem != nil {
			return nil, problem
		}

		// netplan regenerates its .network files at each boot, and Keel reads netplan's own YAML files instead. For a
		// generated file, check only whether a drop-in overrides the addresses.
		parts := append([]string{name}, more...)
		isRendered := strings.HasPrefix(name, "/run/systemd/network/10-netplan-")
		if isRendered {
			parts = more
		}

		text := ""
		for _, part := range parts {
			file := insp.ReadFile(part)
			if !file.OK() {
				return nil, file.Problem
			}

			text += file.Text + "\n"
		}

		if !isRendered {
			files = append(files, networkFile{conf.ParseNetwork(text), insp.DisplayPath(name)})
		} else if addressSetting.MatchString(text) {
			return nil, observe.Unknownf(drift.Unsupported, "%s overrides the addresses that netplan configures",
				insp.DisplayPath(path.Dir(more[0])))
		}
	}

	return files, nil
}

// layeredFiles returns the paths that match DIR/below/*suffix for each DIR in dirs, sorted by file
// name. below may be empty. As in systemd, a file hides those with the same name in later
// directories.
func layeredFiles(insp observe.Inspector, dirs []string, below, suffix string) ([]string, *drift.Unknown) {
	pathOf := map[string]string{}
	for _, dir := range dirs {
		dir = path.Join(dir, below)
		all, problem := insp.List(dir)
		if problem != nil {
			return nil, problem
		}

		for _, name := range all {
			if strings.HasSuffix(name, suffix) && pathOf[name] == "" {
				pathOf[name] = path.Join(dir, name)
			}
		}
	}

	var paths []string
	for _, name := range slices.Sorted(maps.Keys(pathOf)) {
		paths = append(paths, pathOf[name])
	}

	return paths, nil
}
