// Package setup implements keel cluster init, join and restore, which make a Linux server with systemd part of a
// cluster, and keel cluster backups. Package plugins/all registers them through [Commands].
//
// The setup commands check the host, edit the settings file and start the services, as an operator would otherwise do
// by hand. Each command can be repeated. A server represents the host, and a settingsFile its /etc/keel/keel.yaml.
package setup

import (
	"context"
	"errors"
	"net"
	"strings"

	"github.com/tlspu/keel/backends/jail/controlplane"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type nodeSettings struct {
	NodeID    string `flag:"node-id" usage:"name of this host, unique on its networks; default: that in the settings file, or the host name"`
	Advertise string `flag:"advertise-addr" usage:"HOST:PORT at which the cluster reaches this process; for the agent; default: the address facing the control plane, port 7621"`
}

type backupSettings struct {
	Credentials string `flag:"backup-credentials" usage:"file with mode 0600 and the NAME=VALUE settings of the control plane's restic repository"`
}

type clusterSettings struct {
	Network     string `flag:"network" usage:"how jail traffic gets to other nodes: routed, or wireguard for an encrypted mesh; default: as before, at first routed"`
	ClusterCIDR string `flag:"cluster-cidr" usage:"IPv4 range from which each node gets a /24"`
	ServiceCIDR string `flag:"service-cidr" usage:"IPv4 range for the virtual IPs of services"`
}

type repositorySettings struct {
	backupSettings `inherit:"controlplane"`
}

type initSettings struct {
	nodeSettings
	repositorySettings
	clusterSettings `inherit:"controlplane"`

	Others int `flag:"others" usage:"number of further servers for which to print a command"`
}

type joinSettings struct {
	nodeSettings

	Token string `flag:"token" usage:"single-use token from keel cluster token"`
}

// Commands returns the subcommands that set up a server.
func Commands() []plugin.Command {
	ranges := clusterSettings{ClusterCIDR: controlplane.DefaultClusterCIDR, ServiceCIDR: controlplane.DefaultServiceCIDR}

	return []plugin.Command{{
		Name:    "cluster init",
		Args:    "NAME[:PORT]",
		Summary: "make this server the control plane and the first node",
		Long: `Check this server, and start a control plane and a node on it. Its jails, volumes
and Ingresses stay. Then print the ports to open, and a command for each further
server.

NAME is how the nodes find the control plane. With a DNS name, another server can
take its place. This needs systemd, and edits /etc/keel/keel.yaml.`,
		Example:  "  keel cluster init keel.example.com --network wireguard --backup-credentials /etc/keel/backup.env",
		Settings: func() any { return &initSettings{clusterSettings: ranges, Others: 2} },
		Run:      onServer(initCluster),
	}, {
		Name:    "cluster join",
		Args:    "NAME[:PORT]",
		Summary: "make this server a node of a cluster",
		Long: `Check this server, join the control plane at NAME, and start the agent. The token
is not stored. This needs systemd, and edits /etc/keel/keel.yaml.`,
		Example:  "  keel cluster join keel.example.com --token TOKEN",
		Settings: func() any { return new(joinSettings) },
		Run:      onServer(joinCluster),
	}, {
		Name:    "cluster restore",
		Args:    "[ID]",
		Summary: "restore a lost control plane on this server, from its scheduled backups",
		Long: `Restore the latest backup of a control plane from its repository, or that with an
ID, together with its keys and settings, and start it. The nodes reconnect once its
DNS name leads here. This needs systemd, and edits /etc/keel/keel.yaml.

For a file from keel cluster export, use keel cluster import.`,
		Example:  "  keel cluster restore --backup-credentials /etc/keel/backup.env",
		Settings: func() any { return new(repositorySettings) },
		Run:      onServer(restoreCluster),
	}, {
		Name:     "cluster backups",
		Summary:  "list the backups of control planes in a repository",
		Example:  "  keel cluster backups --backup-credentials /etc/keel/backup.env",
		Settings: func() any { return new(repositorySettings) },
		Run:      listBackups,
	}}
}

func onServer[S any](run func(context.Context, *server, *S) error) func(context.Context, plugin.Env, any) error {
	return func(ctx context.Context, env plugin.Env, settings any) error {
		s, err := openServer(env)
		if err != nil {
			return err
		}

		return run(ctx, s, settings.(*S))
	}
}

func usage(text string) error {
	return &report.ExitError{Code: report.ExitUsage, Err: errors.New(text)}
}

// controlPlaneOf returns the control plane's address from the command's only argument, as HOST:PORT. It adds the
// default port if the argument has none.
func controlPlaneOf(args []string) (string, error) {
	if len(args) != 1 {
		return "", usage("specify the DNS name or the address of the control plane")
	}

	if portOf(args[0]) != "" {
		return args[0], nil
	}

	return net.JoinHostPort(strings.Trim(args[0], "[]"), controlplane.DefaultPort), nil
}

func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address) // after an error, port is empty

	return port
}
