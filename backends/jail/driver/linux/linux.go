// Package linux runs jails on Linux, with runc or crun for isolation, overlay roots, veth pairs on
// bridges, and an nftables table of its own.
//
// A jail without a process is a runtime directory, a pinned network namespace and a parent
// cgroup. Each start is one container in them, whose PID 1 is catatonit.
package linux

import (
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/supervisor"
)

// Pool is the prefix of dataset names. Linux hosts have no ZFS pool; datasets are directories.
const Pool = "local"

// RunDir is the default of Options.RunDir.
const RunDir = "/run/keel-jails"

// Options configure the driver.
type Options struct {
	DataDir string // for images, roots and volumes; must support overlayfs upper directories
	RunDir  string // for state that must disappear at reboot
	Runs    *supervisor.Supervisor

	// Console is the command that runs its arguments with an open input, or after --pty with a terminal.
	Console []string
	// ServeLocal may be nil. Jails then have no resolver, and no ports on loopback or IPv6.
	ServeLocal driver.ServeLocal
}
