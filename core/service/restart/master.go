package restart

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/host"
)

const maxProcFile = 1 << 20 // bytes

// A master is a process that starts new workers in a reload. Its zero value has no workers.
type master struct {
	files   *host.View
	pid     int
	workers []string // the process IDs from before the reload
}

// findMaster reports whether a process has the given text in its first argument, and workers that Keel can see. Call it
// before the reload.
func findMaster(files *host.View, pid int, program string) (master, bool) {
	if files == nil || pid == 0 {
		return master{}, false
	}

	m := master{files: files, pid: pid}

	if first, _, _ := strings.Cut(m.read("cmdline"), "\x00"); strings.Contains(first, program) {
		m.workers = m.children()
	}

	return m, len(m.workers) > 0
}

// read returns a file of the process in /proc, or "" if the content is unknown.
func (m master) read(name string) string {
	content, _ := m.files.Read(fmt.Sprintf("/proc/%d/%s", m.pid, name), maxProcFile)
	return string(content)
}

func (m master) children() []string {
	return strings.Fields(m.read(fmt.Sprintf("task/%d/children", m.pid)))
}

// hasOnlyOldWorkers reports whether the process is known to have started no worker since findMaster.
func (m master) hasOnlyOldWorkers() bool {
	if len(m.workers) == 0 {
		return false
	}

	now := m.children()

	return len(now) > 0 && !slices.ContainsFunc(now, func(pid string) bool { return !slices.Contains(m.workers, pid) })
}
