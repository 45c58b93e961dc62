// Package linux is the driver that runs jails on Linux. It uses runc or crun for isolation, overlayfs for roots, veth
// pairs on bridges for the network, and its own nftables table as the firewall. The jail agent calls [New] with
// [Options] to get a [driver.Driver], and the preflight command runs the checks from [Prerequisites].
//
// A jail exists even while it has no process. It then consists of a runtime directory, a parent cgroup, and a network
// namespace that is pinned (kept alive by a bind mount). Each start runs a new container inside these, normally with
// catatonit as PID 1.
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
	DataDir string // stores images, roots and volumes; must support overlayfs upper directories
	RunDir  string // stores the state that must disappear at reboot
	Runs    *supervisor.Supervisor

	// Console is the wrapper command for a jail that needs an input or a terminal. The wrapper runs its arguments with
	// standard input kept open, or in a terminal if it is given --pty.
	Console []string
	// ServeLocal runs the jails' DNS resolvers and port relays. If it is nil, jails have no resolver, and no published
	// ports on loopback or IPv6.
	ServeLocal driver.ServeLocal

	// TestCommand starts a test jail; see [Prerequisites]. If both runtimes are installed, new jails get crun, which is
	// faster, provided that it passes this test. If TestCommand is nil, they get runc.
	TestCommand []string

	TestedRuntime string // only set in the driver of a test jail
}
