package kernel

import (
	"bytes"
	"strings"

	"github.com/tlspu/keel/core/host"
)

// maxAliases is the size limit, in bytes, of the depmod(8) files in which aliases are looked up.
const maxAliases = 16 << 20

// resolved returns m with an alias replaced by the module's real name, because the kernel lists only the real name. For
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

// aliasTarget looks up an alias in the depmod(8) files in dir. It returns the name of the module, or "" if the name is
// not an alias.
func aliasTarget(files *host.View, dir, alias string) (string, error) {
	read := func(file string) ([]byte, error) {
		text, err := files.Read(dir+"/"+file, maxAliases)
		if host.IsMissing(err) {
			return nil, nil
		}

		return bytes.ReplaceAll(text, []byte("-"), []byte("_")), err
	}

	// If a name is both a module and an alias, as sha256 or crc32 can be, modprobe prefers the module.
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
