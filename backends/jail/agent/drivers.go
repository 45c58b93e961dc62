package agent

import (
	"os"
	"path/filepath"
	"time"

	"github.com/tlspu/keel/backends/jail/agent/proxy"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/freebsd"
	"github.com/tlspu/keel/backends/jail/driver/linux"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// driverOptions holds what the agent provides to a driver.
type driverOptions struct {
	Run   freebsd.Runner         // runs commands on the host
	Root  string                 // the root of the host's file system: "/"
	Pool  string                 // the parent of Keel's dataset, such as "zroot"
	Runs  *supervisor.Supervisor // supervises the commands of jails
	State *host.Tree             // the agent's state directory
	Dir   string                 // the path of State
	Now   func() time.Time

	OpenProxy func(dir string) (proxy.Process, error)
}

// A driverFactory opens the driver of a host. It does not change any jail.
type driverFactory func(driverOptions) (driver.Driver, error)

// drivers returns a registry of the factories that the setting driver can select.
func drivers() *plugin.Registry[driverFactory] {
	r := plugin.NewRegistry[driverFactory]("jail driver")
	r.Register("freebsd", func(h driverOptions) (driver.Driver, error) {
		self, err := os.Executable()
		if err != nil {
			return driver.Driver{}, err
		}

		dir, err := filepath.EvalSymlinks(h.Dir)
		return freebsd.New(freebsd.Options{
			Run:   h.Run,
			Root:  h.Root,
			Pool:  h.Pool,
			Runs:  h.Runs,
			Dir:   dir + "/freebsd",
			Enter: []string{self, "jail-agent", "enter"},

			RunDir: "/var/run/keel-jails",
		}), err
	})

	r.Register("linux", func(h driverOptions) (driver.Driver, error) {
		self, err := os.Executable()
		if err != nil {
			return driver.Driver{}, err
		}

		local, err := h.OpenProxy(localProxyDir)
		if err != nil {
			return driver.Driver{}, err
		}

		return linux.New(linux.Options{
			DataDir:    h.Dir + "/data",
			RunDir:     linux.RunDir,
			Runs:       h.Runs,
			Console:    []string{self, "jail-agent", "console"},
			ServeLocal: local.ServeLocal,

			TestCommand: testJailArgv(self),
		})
	})

	r.Register("memory", func(h driverOptions) (driver.Driver, error) {
		m, err := memory.Open(memory.Disk{Files: h.State, Dir: h.Dir, Pool: h.Pool, Runs: h.Runs}, h.Now)
		if err != nil {
			return driver.Driver{}, err
		}

		return m.Driver(), nil
	})

	return r
}
