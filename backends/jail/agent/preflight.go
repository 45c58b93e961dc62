package agent

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/freebsd"
	"github.com/tlspu/keel/backends/jail/driver/linux"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type preflightSettings struct {
	stateSettings
	Subnet string `flag:"subnet" usage:"IPv4 subnet for jails that declare no address"`
	Output string `flag:"output" short:"o" enum:"text|json" usage:"output format"`
}

// NodePrerequisites returns the preflight checks for a Linux host that is about to become a cluster node. The cluster
// assigns the node's subnet later, so the checks use the default subnet and do not require it to be unused.
func NodePrerequisites(stateDir string) []driver.Prerequisite {
	return append(linuxPrerequisites(stateDir, netip.MustParsePrefix(defaultSubnet)), resticPrerequisite())
}

// CheckHost implements plugin.Backend.CheckHost. On Linux, it reports another firewall that cuts off the jails.
func CheckHost(ctx context.Context, env plugin.Env) string {
	if env.Root != "/" {
		return ""
	}

	return linux.Blockage(ctx)
}

func preflightCommand() plugin.Command {
	return plugin.Command{
		Name:    "jail-agent preflight",
		Summary: "check whether this host can run jails",
		Long: `Check whether this host can run jails, and print a remedy for each missing
package or setting. This command does not read the agent's settings. If you have
changed --pool, --state-dir or --subnet for the agent, pass these values here.

On Linux, the check needs root. It starts a temporary jail and sends test
packets through the host's firewall. It downloads nothing, sends nothing to
other machines, and does not affect running jails.

The exit code is 14 if something is missing, and 13 if the result of a check
could not be determined.`,
		Example: `  # As root, check this host for an agent with the default settings
  keel jail-agent preflight

  # On FreeBSD, with a ZFS pool named tank, print the checks as JSON
  keel jail-agent preflight --pool tank -o json`,
		Settings: func() any { return &preflightSettings{defaultState(), defaultSubnet, "text"} },
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			s := settings.(*preflightSettings)
			subnet, err := parseSubnet(s.Subnet)
			if err != nil {
				return err
			}

			checks := linuxPrerequisites(s.StateDir, subnet)
			if runtime.GOOS == "freebsd" {
				checks = freebsd.Prerequisites(freebsd.Options{Run: command.Exec{}, Root: "/", Pool: s.Pool})
			}

			checks = append(checks, resticPrerequisite(), driver.UnusedSubnet(subnet))

			return driver.Preflight(ctx, env.Out, s.Output == "json", checks)
		},
	}
}

func linuxPrerequisites(stateDir string, subnet netip.Prefix) []driver.Prerequisite {
	self := "keel"
	if path, err := os.Executable(); err == nil {
		self = path
	}

	if absolute, err := filepath.Abs(stateDir); err == nil {
		stateDir = absolute
	}

	return linux.Prerequisites(stateDir, subnet, testJailArgv(self))
}

func testJailArgv(self string) []string { return []string{self, "jail-agent", "test-jail"} }

func testJailCommand() plugin.Command {
	return plugin.Command{
		Name:    "jail-agent test-jail",
		Hidden:  true,
		Args:    "RUNTIME DIR",
		Summary: "start a throw-away jail, and print the reason if it fails",
		Long:    "The agent and its preflight run this command internally, in separate namespaces.",
		Example: `  # As root on Linux, in the namespaces that preflight creates, start a jail
  keel jail-agent test-jail crun /var/db/keel/.keel-preflight`,
		Run: func(ctx context.Context, env plugin.Env, _ any) error {
			if len(env.Args) != 2 {
				return report.Exitf(report.ExitUsage, "specify a runtime and a directory")
			}

			_, err := fmt.Fprintln(env.Out, report.OneLine(linux.RunTestJail(ctx, env.Args[0], env.Args[1])))

			return err
		},
	}
}
