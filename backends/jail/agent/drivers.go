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

// A driverOptions is what a driver gets from its agent.
type driverOptions struct {
	Run   freebsd.Runner         // on the host
	Root  string                 // of the host's file system: "/"
	Pool  string                 // parent dataset of Keel's, such as "zroot"
	Runs  *supervisor.Supervisor // the commands of jails
	State *host.Tree             // the directory of the agent
	Dir   string                 // the path of State
	Now   func() time.Time

	OpenProxy func(dir string) (proxy.Process, error)
}

// An driverFactory returns the driver of a host. It changes nothing in jails.
type driverFactory func(driverOptions) (driver.Driver, error)

// drivers returns the drivers by name.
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
