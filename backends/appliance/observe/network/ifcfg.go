package network

import (
	"cmp"
	"path"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// ifcfgInterfaces returns the interfaces that the ifcfg files of Red Hat and SUSE configure. Keel does not parse the
// settings in these files. Each interface therefore has a Problem, so that its fields are reported as unknown instead
// of absent.
func ifcfgInterfaces(insp observe.Inspector) (found []conf.Interface, problem *drift.Unknown) {
	dir := "/etc/sysconfig/network-scripts"
	// SUSE keeps the ifcfg files in this directory. On Red Hat, the same path is a regular file.
	if info, err := insp.Files.Stat("/etc/sysconfig/network"); err == nil && info.IsDir() {
		dir = "/etc/sysconfig/network"
	}

	files, problem := insp.Glob(dir + "/ifcfg-*")

	for _, name := range files {
		file := insp.ReadFile(name)
		if !file.OK() {
			return nil, file.Problem
		}

		device := cmp.Or(conf.Assignments(file.Text, "DEVICE")["DEVICE"], strings.TrimPrefix(path.Base(name), "ifcfg-"))
		if device == "lo" {
			continue
		}

		i := conf.Interface{Name: device, Source: file.Source}
		i.Problem = file.Source + " configures " + device + ", and Keel does not read ifcfg files"

		// Skip a device that is already listed, because a backup copy of an ifcfg file names the same device.
		found = append(found, besides([]conf.Interface{i}, found)...)
	}

	return found, problem
}
