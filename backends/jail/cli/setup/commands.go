// Package setup implements keel cluster init, join, use-etcd and restore, which make a Linux server with systemd part
// of a cluster, keel cluster backups, and keel jail-agent set. Package plugins/all registers them through [Commands].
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
	NodeID    string `flag:"node-id" usage:"name of this host, which must be unique among the hosts on its networks; default: the name in the settings file, or the host name"`
	Advertise string `flag:"advertise-addr" usage:"HOST:PORT at which the cluster reaches this process; here, the process is the agent; default: the address facing the control plane, port 7621"`
}

type backupSettings struct {
	Credentials string `flag:"backup-credentials" usage:"file with mode 0600 and the NAME=VALUE settings of the control plane's restic repository"`
}

type clusterSettings struct {
	Network     string `flag:"network" usage:"how jail traffic reaches other nodes: routed, or wireguard for an encrypted mesh; default: the previous setting, or routed for a new cluster"`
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

	Others int `flag:"others" usage:"number of join commands to print, one for each additional server"`
}

type joinSettings struct {
	nodeSettings

	Token string `flag:"token" usage:"single-use token for joining a cluster, as printed by keel cluster token"`
}

// Commands returns the subcommands that set up a server.
func Commands() []plugin.Command {
	ranges := clusterSettings{ClusterCIDR: controlplane.DefaultClusterCIDR, ServiceCIDR: controlplane.DefaultServiceCIDR}

	return []plugin.Command{setCommand(), {
		Name:    "cluster init",
		Args:    "NAME[:PORT]",
		Summary: "make this server the control plane and the first node",
		Long: `Create a cluster, with this server as its control plane and its first node. The
existing jails, volumes and Ingresses of the server are kept.

The command checks the server, and starts the control plane and the agent. It
then prints the ports that you must open, and a join command for each additional
server.

NAME is the DNS name or the address at which the nodes reach the control plane.
Prefer a DNS name, so that another server can replace this one later.

This command needs systemd, and edits /etc/keel/keel.yaml.`,
		Example: `  # As root on the server that keel.example.com points to, with the settings of
  # a restic repository in /etc/keel/backup.env (mode 0600), create a cluster
  keel cluster init keel.example.com --network wireguard --backup-credentials /etc/keel/backup.env`,
		Settings: func() any { return &initSettings{clusterSettings: ranges, Others: 2} },
		Run:      onServer(initCluster),
	}, {
		Name:    "cluster join",
		Args:    "NAME[:PORT]",
		Summary: "make this server a node of a cluster",
		Long: `Make this server a node of a cluster. NAME is the DNS name or the address of the
control plane.

The command checks the server, joins the cluster, and starts the agent. The
token is not stored. This command needs systemd, and edits /etc/keel/keel.yaml.`,
		Example: `  # As root, join the cluster whose control plane is keel.example.com. Replace
  # TOKEN with the token from keel cluster token
  keel cluster join keel.example.com --token TOKEN`,
		Settings: func() any { return new(joinSettings) },
		Run:      onServer(joinCluster),
	}, {
		Name:    "cluster use-etcd",
		Args:    "HOST...",
		Summary: "configure this server as one of several control planes that share etcd",
		Long: `Configure this server as one of several control planes that store their state in
etcd. Each HOST runs a control plane and an etcd member. The certificates for
etcd are etcd-ca.crt, etcd.crt and etcd.key in /etc/keel.

The command keeps all other settings. It neither starts a service nor moves the
state of an existing cluster. It needs systemd, and edits /etc/keel/keel.yaml.`,
		Example: `  # As root on the second of three servers, with a copy of the first server's
  # /etc/keel/keel.yaml in first.yaml
  keel cluster use-etcd 192.0.2.11 192.0.2.22 192.0.2.23 --settings-from first.yaml`,
		Settings: func() any { return new(etcdSettings) },
		Run:      onServer(useEtcd),
	}, {
		Name:    "cluster restore",
		Args:    "[ID]",
		Summary: "restore a lost control plane on this server, from its scheduled backups",
		Long: `Restore a control plane from its backup repository, together with its keys and
settings, and start it on this server. Without ID, the latest backup is
restored. keel cluster backups lists the IDs.

The nodes reconnect once the control plane's DNS name points to this server.
The restored control plane uses the embedded store, even if the lost one used
etcd. This command needs systemd, and edits /etc/keel/keel.yaml.

To restore a file from keel cluster export, use keel cluster import instead.`,
		Example: `  # As root, with the settings of a restic repository in /etc/keel/backup.env
  # (mode 0600), restore the latest backup on this server
  keel cluster restore --backup-credentials /etc/keel/backup.env`,
		Settings: func() any { return new(repositorySettings) },
		Run:      onServer(restoreCluster),
	}, {
		Name:    "cluster backups",
		Summary: "list the backups of control planes in a repository",
		Example: `  # As root, with the settings of a restic repository in /etc/keel/backup.env
  # (mode 0600), list the backups
  keel cluster backups --backup-credentials /etc/keel/backup.env`,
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
