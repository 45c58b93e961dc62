package packages

import (
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// overrideExcludes returns a dnf option that makes the named packages visible if dnf's configuration excludes them. It
// returns nil if none is excluded. For example, the kubeadm installation guide excludes the kubelet, so that only a
// deliberate command changes it. The option disables exclusions only in the sections that exclude one of the named
// packages, but it disables all exclusions of those sections.
func (d dnf) overrideExcludes(files *host.View, names ...string) ([]string, error) {
	repositories, err := files.List("/etc/yum.repos.d")
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	configs := []string{"/etc/dnf/dnf.conf", "/etc/yum.conf"}

	for _, name := range repositories {
		if path.Ext(name) == ".repo" {
			configs = append(configs, "/etc/yum.repos.d/"+name)
		}
	}

	var sections []string

	for _, file := range configs {
		text, err := files.Read(file, maxConfig)
		if err != nil && !host.IsMissing(err) {
			return nil, err
		}

		sections = unique(sections, excludingSections(string(text), names)...)
	}

	switch {
	case len(sections) == 0:
		return nil, nil
	case d.program(files) == "yum":
		return []string{"--disableexcludes=" + strings.Join(sections, ",")}, nil
	default:
		return []string{"--setopt=disable_excludes=" + strings.Join(sections, ",")}, nil
	}
}

// excludingSections returns the sections of a dnf.conf(5) that exclude one of the packages.
func excludingSections(config string, names []string) (sections []string) {
	section := ""

	for line := range strings.Lines(config) {
		key, value, _ := strings.Cut(line, "=")
		key = strings.TrimSpace(key)

		if strings.HasPrefix(key, "[") {
			section = strings.Trim(key, "[]")
		}
		if key != "exclude" && key != "excludepkgs" {
			continue
		}

		for _, pattern := range handler.List(value) {
			excluded := func(name string) bool {
				matches, _ := path.Match(pattern, name)
				return matches
			}

			if slices.ContainsFunc(names, excluded) {
				sections = append(sections, section)
			}
		}
	}

	return sections
}
