package kernel

import (
	"bytes"
	"strings"

	"github.com/tlspu/keel/core/host"
)

// maxAliases limits a list of aliases, in bytes.
const maxAliases = 16 << 20

// resolved returns the module under its own name, which is the only one that the kernel lists. For
// example, ip_conntrack is an alias of nf_conntrack.
func (m module) resolved(files *host.View) (module, error) {
	if _, err := files.Stat("/sys/module/" + m.name); err == nil {
		return m, nil
	}

	release, err := files.Read("/proc/sys/kernel/osrelease", maxText)
	if host.IsMissing(err) {
		return m, nil
	}
	if err != nil {
		return m, err
	}

	name, err := aliasTarget(files, "/lib/modules/"+strings.TrimSpace(string(release)), m.name)
	if name != "" && name != m.name {
		m.alias = m.name
		m.name = name
	}

	return m, err
}

// aliasTarget returns the module that an alias stands for in the files of depmod(8), or "".
func aliasTarget(files *host.View, dir, alias string) (string, error) {
	read := func(file string) ([]byte, error) {
		text, err := files.Read(dir+"/"+file, maxAliases)
		if host.IsMissing(err) {
			return nil, nil
		}

		return bytes.ReplaceAll(text, []byte("-"), []byte("_")), err
	}

	// modprobe prefers a module of that name, such as sha256 or crc32.
	modules, err := read("modules.dep")
	if err != nil || bytes.Contains(modules, []byte("/"+alias+".ko")) {
		return "", err
	}

	loadable, err := read("modules.alias")
	if _, rest, found := bytes.Cut(loadable, []byte("\nalias "+alias+" ")); found || err != nil {
		name, _, _ := bytes.Cut(rest, []byte("\n"))
		return string(name), err
	}

	builtIn, err := read("modules.builtin.modinfo")
	if before, _, found := bytes.Cut(builtIn, []byte(".alias="+alias+"\x00")); found {
		return string(before[bytes.LastIndexByte(before, 0)+1:]), nil
	}

	return "", err
}
