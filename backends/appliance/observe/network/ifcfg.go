package network

import (
	"cmp"
	"path"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// ifcfgInterfaces returns the interfaces in the ifcfg files of Red Hat and SUSE. Keel does not understand their
// settings, so those are unknown, rather than absent.
func ifcfgInterfaces(h observe.Inspector) (found []conf.Interface, problem *drift.Unknown) {
	dir := "/etc/sysconfig/network-scripts"
	if info, err := h.Files.Stat("/etc/sysconfig/network"); err == nil && info.IsDir() { // Red Hat has a file there
		dir = "/etc/sysconfig/network"
	}

	files, problem := h.Glob(dir + "/ifcfg-*")

	for _, name := range files {
		file := h.ReadFile(name)
		if !file.OK() {
			return nil, file.Problem
		}

		device := cmp.Or(conf.Assignments(file.Text, "DEVICE")["DEVICE"], strings.TrimPrefix(path.Base(name), "ifcfg-"))
		if device == "lo" {
			continue
		}

		i := conf.Interface{Name: device, Source: file.Source}
		i.Problem = file.Source + " configures " + device + ", and Keel does not read ifcfg files"

		found = append(found, besides([]conf.Interface{i}, found)...) // a backup names it again
	}

	return found, problem
}
