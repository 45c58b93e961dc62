// Package agent implements keel jail-agent, the daemon on each host. It serves the HTTP API that the CLI and the
// control plane call, and passes the requests to package manager.
//
// The jail backend registers the commands that [Commands] returns. Inside the package, an agent owns the parts of the
// running daemon, an api routes the requests, and an access decides what each caller may touch.
//
// The subpackages do the daemon's other jobs: member keeps the host in a cluster, ingress runs nginx, and proxy serves
// virtual IPs and DNS.
package agent

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/freebsd"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// stateSettings holds the settings that locate the agent's state.
type stateSettings struct {
	StateDir string `flag:"state-dir" usage:"directory for the state of the daemon; holds the records and logs of jails, and on Linux also images, root file systems and volumes"`
	Pool     string `flag:"pool" usage:"on FreeBSD: ZFS pool or dataset that contains the dataset named keel, where the agent stores its data"`
}

// DefaultStateDir is the default of the setting state-dir.
const DefaultStateDir = "/var/db/keel"

func defaultState() stateSettings {
	return stateSettings{StateDir: DefaultStateDir, Pool: "zroot"}
}

const defaultSubnet = "10.77.0.0/22"

type settings struct {
	stateSettings
	clusterSettings
	ingressSettings
	Driver      string `flag:"driver" usage:"how to run jails: freebsd, linux, or memory to simulate a host; default: the driver for this operating system"`
	Socket      string `flag:"socket" env:"KEEL_SOCKET" usage:"socket of the jail agent; keel apply and other commands connect to it"`
	NodeID      string `flag:"node-id" usage:"name of this host, which must be unique among the hosts on its networks; default: the host's UUID"`
	MetricsAddr string `flag:"metrics-addr" usage:"address for /metrics; 0 disables it"`
	HealthAddr  string `flag:"health-addr" usage:"address for /healthz and /readyz; 0 disables it"`

	MaxConnections int `flag:"max-connections" usage:"connection limit of each TCP address"`

	Subnet   string        `flag:"subnet" usage:"IPv4 subnet for jails that declare no address"`
	MinReady time.Duration `flag:"min-ready" usage:"how long the command of a jail without a readiness probe must run before the jail is considered ready"`

	LowDiskSpace string `flag:"low-disk-space" usage:"free space, such as 50G, below which the disk is reported as almost full; default: a tenth of the disk, at most 20G"`

	KeepSnapshots int           `flag:"keep-snapshots" usage:"number of snapshots to keep for each volume; applies separately to snapshots taken before updates and after failed updates"`
	BackupPause   time.Duration `flag:"backup-max-pause" usage:"on Linux: how long a jail may be paused while the snapshot for a backup is taken"`
	BackupPaths   []string      `flag:"allow-backup-path" usage:"host directory in or below which backups may use a local restic repository"`

	Restrict     string   `flag:"restrict" enum:"cluster|all|none" usage:"which jails are limited to the paths, devices, capabilities and sysctls that the --allow flags list: the cluster's jails, all jails, or none"`
	HostPaths    []string `flag:"allow-host-path" usage:"host file or directory that restricted jails may mount, including everything below it"`
	Devices      []string `flag:"allow-device" usage:"device or directory of devices that restricted jails may use, such as /dev/net/tun"`
	Capabilities []string `flag:"allow-capability" usage:"capability that restricted jails may add, such as NET_ADMIN"`
	Sysctls      []string `flag:"allow-sysctl" usage:"network sysctl that restricted jails may set, such as net.ipv4.ip_forward or net.*"`
	Parameters   []string `flag:"allow-parameter" usage:"on FreeBSD: jail parameter that restricted jails may set: allow.mlock=true, or a ruleset such as devfs_ruleset=5"`
	Backends     []string `flag:"allow-backend" usage:"IPv4 address or network, with an optional port, that restricted Ingresses may use as a backend, such as 192.168.1.20:8123"`
	Metadata     []string `flag:"allow-metadata" usage:"name of an application that may reach the cloud's metadata service, or of a jail or Service that belongs to no application"`

	UserNamespaces bool `flag:"user-namespaces" usage:"on Linux: run jails in user namespaces by default, as with hostUsers: false"`

	RegistryCA         string        `flag:"registry-ca" usage:"PEM file with additional CA certificates for registries"`
	InsecureRegistries []string      `flag:"insecure-registry" usage:"HOST:PORT of a registry that may use plain HTTP"`
	RegistryTimeout    time.Duration `flag:"registry-timeout" usage:"abort an image pull that receives no data for this long"`
	MaxImageSize       string        `flag:"max-image-size" usage:"maximum size of an unpacked image"`

	hook drift.Hook // for tests
}

// Commands returns keel jail-agent and its subcommands. The registry holds the DNS providers that the setting
// dns-provider can select.
func Commands(providers *plugin.Registry[dns01.Factory]) []plugin.Command {
	return []plugin.Command{{
		Name:    "jail-agent",
		Summary: "manage the jails of this host",
		Long: `Run the jail agent, which creates, restarts and deletes the jails of this host.
Commands such as keel apply connect to the agent through its socket.

Jails keep running when the agent stops. When the agent starts again, it
continues to manage them.

The agent must run as root. To try Keel without root, use --driver memory,
which simulates a host and runs no real jails.`,
		Example: `  # As root on FreeBSD, with a ZFS pool named tank, run the agent
  keel jail-agent --pool tank

  # As any user, simulate a host in the new directories ./state and ./run
  keel jail-agent --driver memory --state-dir state --socket run/agent.sock`,
		Settings: func() any {
			s := defaultSettings()
			s.providers = providers
			return &s
		},
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			a, err := open(ctx, env, *s.(*settings))
			if err != nil {
				return err
			}

			return a.run(ctx)
		},
	}, preflightCommand(), testJailCommand(), memoryCommand(), enterCommand(), proxyCommand(), consoleCommand()}
}

func enterCommand() plugin.Command {
	return plugin.Command{
		Name:    "jail-agent enter",
		Hidden:  true,
		Args:    "FILE",
		Summary: "start a process in a FreeBSD jail",
		Long:    "The agent runs this command internally to start a process in a FreeBSD jail. Use keel exec instead.",
		Example: `  # As root on FreeBSD, start the command that the agent prepared for the jail
  # named web
  keel jail-agent enter /var/db/keel/freebsd/jails/keel-web/command.json`,
		Run: func(ctx context.Context, env plugin.Env, _ any) error {
			if len(env.Args) != 1 {
				return report.Invalid(errors.New("specify one file"))
			}
			return &report.ExitError{Code: 127, Err: freebsd.Enter(ctx, env.Args[0])}
		},
	}
}

func defaultSettings() settings {
	return settings{
		stateSettings:   defaultState(),
		Subnet:          defaultSubnet,
		Restrict:        permission.RestrictCluster,
		KeepSnapshots:   volume.DefaultKeepSnapshots,
		BackupPause:     jailapi.DefaultMaxPause,
		MinReady:        5 * time.Second,
		MaxImageSize:    "16G",
		RegistryTimeout: time.Minute,
		Socket:          jailapi.Socket,
		MaxConnections:  256,
		MetricsAddr:     "127.0.0.1:7623",
		HealthAddr:      "127.0.0.1:7623",
		ingressSettings: defaultIngress(),
	}
}

// SettingType returns the Go type of one of the agent's settings, which is named like its flag.
func SettingType(name string) (reflect.Type, bool) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[settings]()) {
		if flag, isSetting := field.Tag.Lookup("flag"); isSetting && flag == name {
			return field.Type, true
		}
	}

	return nil, false
}

// checkLimits returns an error if keep-snapshots or backup-max-pause is out of range.
func (s settings) checkLimits() error {
	if s.KeepSnapshots < 1 {
		return errors.New("keep-snapshots must be at least 1")
	}

	if s.BackupPause < time.Millisecond || s.BackupPause > jailapi.LongestPause {
		return fmt.Errorf("backup-max-pause must be from 1ms to %s", jailapi.LongestPause)
	}

	return nil
}

// lowDiskSpace returns the setting low-disk-space in bytes, or 0 if it is not set.
func (s settings) lowDiskSpace() (int64, error) {
	if s.LowDiskSpace == "" {
		return 0, nil
	}

	size, err := apijail.Memory(s.LowDiskSpace).Bytes()
	if err != nil {
		return 0, fmt.Errorf("low-disk-space %q %w", s.LowDiskSpace, err)
	}

	if size < storage.MinFreeSpace {
		return 0, fmt.Errorf("low-disk-space must be at least %dM, because pulls and snapshots are refused when less "+
			"space is free",
			storage.MinFreeSpace>>20)
	}

	return size, nil
}

// ownPorts returns the ports on which Keel's daemons may listen on this host: the default ports of the control plane
// and the agent, and the ports in the agent's settings.
func (s settings) ownPorts() (ports []uint16) {
	const controlPlanePort = 7620

	for port := uint16(controlPlanePort); port <= driver.RelayPort; port++ {
		ports = append(ports, port)
	}

	for _, address := range []string{s.MetricsAddr, s.HealthAddr, s.Advertise} {
		if port, err := strconv.ParseUint(address[strings.LastIndex(address, ":")+1:], 10, 16); err == nil {
			ports = append(ports, uint16(port))
		}
	}

	return ports
}

func (s settings) permissions() permission.Policy {
	return permission.Policy{
		Restrict:     s.Restrict,
		HostPaths:    s.HostPaths,
		Devices:      s.Devices,
		Capabilities: s.Capabilities,
		Sysctls:      s.Sysctls,
		Parameters:   s.Parameters,
		Metadata:     s.Metadata,
		Backends:     s.Backends,
		BackupPaths:  s.BackupPaths,
	}
}
