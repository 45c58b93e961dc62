package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/member"
	"github.com/tlspu/keel/backends/jail/proxy"
	"github.com/tlspu/keel/backends/jail/supervisor"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func proxyCommand() plugin.Command {
	return plugin.Command{
		Name:    "jail-agent proxy",
		Hidden:  true,
		Args:    "SOCKET VERSION",
		Summary: "serve the virtual IPs and DNS of a node",
		Long:    "The agent of a cluster node starts this process, so that connections to services\nsurvive a restart of the agent.",
		Example: "  keel jail-agent proxy /var/db/keel/proxy/admin v1.0.0",
		Run: func(ctx context.Context, env plugin.Env, _ any) error {
			if len(env.Args) != 2 {
				return report.Invalid(errors.New("specify a socket and the agent's version"))
			}

			return proxy.Run(ctx, env.Args[0], env.Args[1], func() (net.Listener, error) {
				return listen(ctx, env.Args[0], env.Log)
			})
		},
	}
}

const (
	proxyDir    = "/proxy"
	proxySocket = proxyDir + "/admin"
)

// openProxy returns the service proxy. That of a simulated host runs in this process.
func (a *agent) openProxy(ctx context.Context, stateDir string) (member.Proxy, error) {
	if a.drv.Sockets != nil {
		p := &proxy.Proxy{Sockets: a.drv.Sockets}
		a.close = append(a.close, func() { p.Release(ctx) })
		return p, nil
	}

	self, err := os.Executable()
	if err != nil {
		return nil, err
	}

	if err := makeDir(stateDir + proxyDir); err != nil {
		return nil, err
	}

	runs, err := supervisor.Open(ctx, stateDir+proxyDir)
	if err != nil {
		return nil, err
	}

	a.close = append(a.close, func() { _ = runs.Close() })
	const name = "process"
	socket := stateDir + proxySocket

	// Development builds share one version, but must not share a process that lacks a setting.
	version := fmt.Sprintf("%s+%d", a.env.Version, apijail.CapabilityVersion)

	return proxy.Process{
		Socket:  socket,
		Version: version,
		Output:  func() string { return runs.LastLines(name) },
		Start: func(ctx context.Context) error {
			a.log.Info("starting the service proxy")

			// The agent names the version, because the file may have been upgraded since it started.
			return runs.Start(ctx, name, []string{self, "jail-agent", "proxy", socket, version}, detach)
		},
	}, nil
}

func detach(ctx context.Context, argv []string) error {
	program := "setsid"
	if runtime.GOOS == "freebsd" {
		program = "/usr/sbin/daemon"
	}

	_, err := command.Exec{}.Run(ctx, command.Cmd{Argv: append([]string{program, "-f"}, argv...)})
	return err
}
