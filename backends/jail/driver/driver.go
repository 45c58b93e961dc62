// Package driver defines what an operating system must provide to run jails: processes, datasets, mounts, a network and
// snapshots. Its subpackages linux, freebsd and memory implement [Driver]. They share the firewall policy (isolation)
// and the process that keeps a jail's logs and exit status (supervisor).
package driver

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/command"
)

// Errors that callers check for. A driver wraps them with the name of the object. After
// any other error it is unknown whether the object exists.
var (
	ErrNotFound   = jailapi.NewError(jailapi.NotFound, "not found")
	ErrExists     = jailapi.NewError(jailapi.Conflict, "exists already")
	ErrBusy       = storage.ErrBusy
	ErrNotMounted = errors.New("not mounted")
	ErrNoSpace    = storage.ErrNoSpace
	// ErrHeld means that a root or a temporary dataset can only be destroyed later. On FreeBSD, a removed jail holds
	// it for over a minute if it had a TCP connection, and a process or a backup job of the host for any time.
	ErrHeld = errors.New("still held")
	// ErrUnsupported: this host cannot do it, and no retry can. The text reports why, and
	// what an operator can do.
	ErrUnsupported = jailapi.NewError(jailapi.Internal, "not supported by this host")
)

// A Driver provides jails on one operating system. Every call has its own deadline, may
// be repeated, and may be interrupted by a crash: a listing shows what was done. A
// listing is complete or an error.
//
// Calls for different jails and datasets may be concurrent, also with listings. The caller makes
// only one call at a time of Network and ConfigureCluster, and only one of Mounts.Mount.
type Driver struct {
	// OS is the operating system that images must be built for. It is empty for a simulation.
	OS string
	// QuotaNotEnforced explains why dataset quotas are recorded but not enforced, if so.
	QuotaNotEnforced string
	// UnenforcedLimits are ignored by Jails.SetLimits, and listed as 0.
	UnenforcedLimits UnenforcedLimits
	// CopiesForSnapshots is true if a snapshot takes as much time and space as a copy.
	CopiesForSnapshots bool
	// NoIngress explains why the host cannot serve an Ingress, if so.
	NoIngress string
	// SoftMemoryLimits is true if a memory limit kills nothing unless Limits.HardMemory is set.
	// Otherwise every memory limit is hard.
	SoftMemoryLimits bool
	// CPULimitDelay is how much later a CPU limit can make a healthy process answer.
	CPULimitDelay time.Duration

	Jails    Jails
	Datasets Datasets
	Mounts   Mounts
	Network  Network

	Snapshots  Snapshots
	Quarantine Quarantine
	Isolate    isolation.Enforce

	// Layers is nil if the system cannot stack them. Each image is then unpacked into its dataset.
	Layers Layers
	// Directories is nil if the system cannot make snapshots of them.
	Directories Directories
	// Beside returns a directory that comes and goes with a dataset, but is no part of its content or its snapshots.
	// It is nil if the system has none.
	Beside func(dataset string) string
	// Serial mounts a dataset, and returns a text that only it and its replicas have. It is nil if there is Beside.
	Serial func(ctx context.Context, dataset string) (string, error)
	// CreateCopy is Datasets.Create for a temporary copy of a volume's data, which gets the same encryption. It is nil
	// if all datasets have the same.
	CreateCopy func(ctx context.Context, dataset, original string, fill func(dir string) error) error
	// Overwrite restores volumes without keeping what they have, and reuses that space. After an error it must be
	// repeated. It is nil if emptying the volumes before a restore does as well.
	Overwrite func(ctx context.Context, snapshot string, volumes []string) error
	// ImageChanged reports whether the files of an image have changed since a root, which may be missing, was cloned
	// from it. It is nil if a root shows such changes.
	ImageChanged func(ctx context.Context, root string) (bool, error)
	// Pause calls read while jails are suspended. After limit they resume, and it returns ErrPauseExceeded. It is nil if
	// the system cannot do that.
	Pause func(ctx context.Context, jails []string, limit time.Duration, read func(context.Context) error) error
	// Maintain, if set, must be called every second. It restarts what serves the jails' DNS and local ports. Only
	// such a driver supports Config.Resolver.
	Maintain func(ctx context.Context) error

	// Signal is like Jails.Stop, with any signal. It is nil for a simulation.
	Signal func(ctx context.Context, jail string, signal int) error
	// Dial connects from the host to a jail.
	Dial DialFunc
	// CheckPort returns an error if a program of the host listens on a port.
	CheckPort func(apijail.Port) error
	// CopyDirectory fills a new volume from a root or an image. See filework.Seed.
	CopyDirectory func(ctx context.Context, root, path, to, owner string) error
	// FindChanged returns a file that a jail has written to its root, or "". See rootfs.FindChanged.
	FindChanged func(ctx context.Context, root, image, dir string, skip []string) (string, error)

	// Meter is nil for a simulation.
	Meter Meter
	// Narrow returns listings that may leave out what is not in the scope, and are cheaper on a host with
	// many jails. It is nil if the system has none.
	Narrow func(Scope) Listings
	// ConfigureCluster sets the routes to other nodes, and the virtual IPs of the default bridge,
	// which has the given addresses.
	ConfigureCluster func(ctx context.Context, c Cluster, addresses []netip.Prefix) error
	// DescribeHost returns what a control plane checks before the host joins, except its address. It is nil for a
	// simulation.
	DescribeHost func(context.Context) (clusterapi.NodeInfo, error)
	// RequireTunnel drops what jails send to some ranges, unless it stays on the host or enters the Mesh. The first
	// is Cluster.Jails. It may be called at any time, and is nil for a simulation.
	RequireTunnel func(ctx context.Context, ranges []netip.Prefix) error
	// ShortenKeepAlive makes TCP keep-alives notice a lost peer within seconds, in the jail of a process.
	// It is nil if the system cannot do that.
	ShortenKeepAlive func(pid int) error
	// CheckSandbox returns why Jails.Create would reject a sandbox, with the name of the field. That is
	// ErrUnsupported for what the system lacks. It is nil for a simulation.
	CheckSandbox func(context.Context, Sandbox) error
	// CheckParameters is the same for Config.Parameters. It is nil if the system has none.
	CheckParameters func(context.Context, map[string]string) error
	// Sockets is only set for a simulation.
	Sockets Sockets
	// NewImage describes how an operator makes an image, such as base/15.0-web. dataset is its
	// dataset.
	NewImage func(image, dataset string) string
}

// Jails creates, starts and stops jails. It knows nothing of specs, and takes the names that [JailName] returns, such
// as keel-web.
type Jails interface {
	// List returns every jail of the host by name, including those that are not Keel's.
	List(ctx context.Context) (map[string]Running, error)
	// Limits returns the active limits by jail, including those of deleted jails.
	// ErrUnsupported: this host has no limits; SetLimits then returns the same.
	Limits(ctx context.Context) (map[string]Limits, error)
	// Create creates a jail without processes that persists, with its own network stack
	// and /dev. ErrExists: the name is taken. ErrNotFound: the root does not exist.
	Create(ctx context.Context, c Config) error
	// Start kills all processes in the jail, starts its command and returns. It spares those of an Exec
	// that is Apart. The command survives the caller, and its exit status and output do too. No error
	// means only that it was started. ErrNotFound: no such jail.
	Start(ctx context.Context, name string, c Command) error
	// Stop sends the stop signal to the command from Start and returns at once. If it has exited
	// already, that is not an error. ErrNotFound: no such jail.
	Stop(ctx context.Context, name string) error
	// Exec runs another command in the jail until it exits, and returns its exit status. When
	// ctx is done, the command is killed. ErrNotFound: no such jail.
	Exec(ctx context.Context, name string, c Command, s command.Streams) (status int, err error)
	// Destroy kills all processes and removes the jail. After that nothing of the jail
	// uses its root; limits, exit status and output stay, and its link may. ErrNotFound: no such
	// jail.
	Destroy(ctx context.Context, name string) error
	// Forget removes exit status and output of a jail that was destroyed. Missing ones
	// are not an error.
	Forget(ctx context.Context, name string) error
	// SetLimits replaces the limits of a jail. After an error one of them may be set.
	// ErrNotFound: no such jail.
	SetLimits(ctx context.Context, name string, l Limits) error
	// RemoveLimits removes the limits of a jail. Missing limits, a missing jail and a
	// host without limits are not an error.
	RemoveLimits(ctx context.Context, name string) error
}

// A Config describes a jail to create.
type Config struct {
	Name     string
	Hostname string
	Root     string
	// Files are visible read-only until the jail is destroyed.
	Files []File
	// Parameters are jail(8) parameters from the allow-list of package api/jail.
	Parameters map[string]string
	Sandbox    Sandbox

	// Resolver, if set, answers on port 53 of ResolverIP in the jail.
	Resolver *Resolver
}

// A File is a file that the agent mounts into a jail, such as /etc/resolv.conf or an entry of spec.files. Its content
// may be secret.
type File struct {
	Path    string
	Content string
	Mode    fs.FileMode
	Owner   string // like Command.User

	// Source, if set, is a file below the agent's state directory that is mounted as it is, instead of
	// Content. The jail sees what is written to it later.
	Source string
}

// A Command runs in a jail. It gets a small environment, nothing of the agent's.
type Command struct {
	Argv []string // Argv[0] is looked up in the PATH of Env
	// Env holds KEY=VALUE pairs. They may be secret or come from a hostile image, so they must
	// reach neither the arguments nor the environment of a program outside the jail.
	Env        []string
	User       string // USER[:GROUP] of the jail, by name or ID; empty: root
	Dir        string // empty: /
	StopSignal string // for Start: such as "SIGINT"; empty: SIGTERM
	Terminal   string // for Exec: the type of its terminal, such as "xterm"; empty: unknown

	// Apart makes an Exec outlast the jail's command. On Linux it then has its own processes and
	// temporary file systems.
	Apart bool
}

// Environment returns the complete environment of the command: defaults for PATH and HOME, overridden by Env.
func (c Command) Environment(home string) []string {
	all := append([]string{
		"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
		"HOME=" + home,
	}, c.Env...)

	if c.Terminal != "" {
		all = append(all, "TERM="+c.Terminal)
	}

	byName := map[string]string{}
	for _, pair := range all {
		if name, _, ok := strings.Cut(pair, "="); ok {
			byName[name] = pair
		}
	}

	return slices.Sorted(maps.Values(byName))
}

// Running is the state of a jail on its host.
type Running struct {
	Root string
	// HostUsers is true for a Linux jail without a user namespace.
	HostUsers bool
	// Alive: the command from Start is running. Other processes do not count.
	Alive   bool
	PID     int       // of the command on the host, while it is running
	Started time.Time // when the command of the last Start began; zero: none, or unknown
	// Starting is set with Alive while the driver's own process has not yet become the command.
	// Started changes when it has.
	Starting bool
	// Exit is the exit status of the command, or 128 and the signal's number after a
	// signal. Nil means unknown: it is still running, was never started, or the process
	// that waited for it was killed.
	Exit *int
	// OOMKills counts the processes since Start that were killed for exceeding the memory
	// limit, where the system reports that.
	OOMKills int
	// Unknown, if set, is why the state of this jail's command could not be read.
	Unknown string
}

// Limits are the CPU, memory and process limits for all processes of a jail together. 0 means no limit.
type Limits struct {
	CPU    int64 `json:"cpu"`    // percent of one core
	Memory int64 `json:"memory"` // bytes
	PIDs   int64 `json:"pids"`
	// HardMemory kills a process at the memory limit. See Driver.SoftMemoryLimits.
	HardMemory bool `json:"-"` // the simulation, which stores limits, has no soft ones
}

// UnenforcedLimits explains each of the [Limits] that a host cannot enforce. The other fields are empty.
type UnenforcedLimits struct {
	CPU    string
	Memory string
	PIDs   string
}

// String joins the explanations.
func (u UnenforcedLimits) String() string {
	reasons := slices.DeleteFunc([]string{u.CPU, u.Memory, u.PIDs}, func(reason string) bool { return reason == "" })

	return strings.Join(reasons, "; ")
}

// Datasets manages root file systems and volumes.
type Datasets interface {
	// List returns Keel's datasets by name: images, jails, volumes.
	List(ctx context.Context) (map[string]Dataset, error)
	// Free returns the number of bytes that can still be written to Keel's datasets.
	Free(ctx context.Context) (int64, error)
	// Used returns the number of bytes that are taken on their file system or pool, also by others.
	Used(ctx context.Context) (int64, error)
	// Path returns the mount point of a dataset on the host, whether it exists or not.
	Path(name string) string
	// Mount makes the content of a clone appear at its Path, where it may be missing after a reboot.
	// Its files have their own IDs there, unless a jail with a user namespace has it as its root.
	// ErrNotFound: no such dataset.
	Mount(ctx context.Context, name string) error
	// Clone creates target from an image. ErrNotFound: no such image. ErrExists: target
	// exists.
	Clone(ctx context.Context, image, target string, quota int64) error
	// Create creates a dataset. An existing one stays unchanged, including its quota. If fill
	// is not nil, it writes the initial content to a private directory. The dataset appears only
	// after that has succeeded and reached the disk.
	Create(ctx context.Context, name string, quota int64, fill func(dir string) error) error
	// CanDestroy returns ErrBusy if Destroy would fail even after the dataset's jail and mounts
	// and Keel's snapshots are gone, and not with ErrHeld. A missing dataset is not an error.
	CanDestroy(ctx context.Context, name string) error
	// SetQuota limits the size of a dataset in bytes. ErrNotFound: no such dataset.
	SetQuota(ctx context.Context, name string, quota int64) error
	// Destroy removes a dataset and its content. ErrNotFound: no such dataset. ErrBusy:
	// a jail, a mount or a process still uses it after a limited wait; nothing was
	// removed. ErrHeld: try again later.
	Destroy(ctx context.Context, name string) error
}

// A Dataset holds the files of one image, root or volume. It is a ZFS dataset on FreeBSD, and a directory on Linux.
type Dataset struct {
	Quota  int64  // in bytes; 0: none
	Origin string // the image that it is a clone of; empty: none

	// Encrypted is true if ZFS encrypts it.
	Encrypted bool

	// HostPath is the directory that it has adopted, if any. Its Path is then not used.
	HostPath string

	// Unknown, if set, is why this dataset cannot be read or used, such as a key that is not loaded.
	Unknown string
}

// Directories registers an existing directory of the host, such as the ./data of a Compose project, as a dataset, so
// that it can have snapshots and backups. Before a restore, no jail may have that directory mounted, nor one above or
// below it. Datasets.Destroy does not delete the directory.
type Directories interface {
	// Check returns why a directory, which may be missing, could not be captured or restored.
	Check(dir string) error
	// Adopt is like Datasets.Create, for an existing directory whose path has no symlinks.
	Adopt(ctx context.Context, dataset, dir string) error
	// Open calls use with a path to the content of any dataset, which is valid for that call in this process.
	Open(dataset string, use func(dir string) error) error
}

// Mounts mounts volumes in jails. On Linux, only the processes of a jail see them, and Place follows no symlink.
type Mounts interface {
	// List returns the mounts of the host. A target with several mounts is listed
	// several times, the topmost last.
	List(ctx context.Context) ([]storage.Mount, error)
	// Place returns the target of a mount: root joined with path, without the symlinks in
	// path. They lead where a process of the jail sees them lead. If a parent is missing,
	// path stays as it is.
	Place(root, path string) (string, error)
	// Mount mounts source at the Place of path, and creates the mount point if
	// missing. If source is already mounted there, it does nothing. ErrExists: something
	// else is mounted there. ErrNotFound: source or root does not exist. ErrBusy: a jail
	// has this root, and its processes could replace the mount point by a symlink that
	// leads out.
	//
	// source is the Path of a dataset, or a directory or file of the host whose path has no
	// symlinks.
	Mount(ctx context.Context, source, root, path string, readOnly bool) error
	// Unmount removes the mount at target. ErrNotMounted: there is none. ErrBusy: it is
	// in use.
	Unmount(ctx context.Context, target string) error
}

// Network connects jails to bridges.
type Network interface {
	// List returns the bridges and links that belong to Keel.
	List(ctx context.Context) (Net, error)
	// EnsureBridge creates the bridge if missing and brings it up. It is never removed.
	EnsureBridge(ctx context.Context, name string) error
	// Attach adds the gateway's address to the bridge, and connects the jail to it with
	// an address and a default route. No other jail can take over the traffic for that
	// address. Existing parts stay, also with other MACs. After
	// an error some parts may exist. ErrNotFound: no such bridge or jail; nothing was
	// created. ErrExists: a link with that name is not Keel's or leads to another bridge; it
	// stays unchanged.
	Attach(ctx context.Context, l Link) error
	// Detach removes a link from the jail and the host, also after the jail is gone. A
	// missing link is not an error.
	Detach(ctx context.Context, link string) error
	// Publish replaces the host ports that are forwarded to an attached link, and repairs
	// Keel's other firewall rules.
	Publish(ctx context.Context, l Link, ports []apijail.Port) error
	// Prune removes the gateway addresses and published ports that no link uses.
	Prune(ctx context.Context) error
}

// Net is the state of Keel's network on a host.
type Net struct {
	Bridges map[string][]netip.Prefix // addresses of each, unordered
	Links   map[string]Link
	// Host has the IPv4 addresses of all other interfaces.
	Host map[string][]netip.Prefix
	// Ports has the published ports that are in effect, by link.
	Ports map[string][]apijail.Port
	// Policy is the firewall policy that Driver.Isolate has set last. Refusals are the connections that it has
	// recently refused.
	Policy   isolation.Policy
	Refusals isolation.Refusals
	// FirewallModified is true if Keel's rules are not as the driver left them.
	FirewallModified bool
	// Blocked, if set, says how another firewall of the host keeps the jails from other machines or from Services.
	Blocked string
	// PortsBlocked is set if that includes the published ports.
	PortsBlocked bool
}

// Link connects a jail to a bridge by two interfaces, one on the host and one in the
// jail.
type Link struct {
	// Name is the beginning of both interfaces' names, at most 14 characters long. A
	// driver adds one character for each end.
	Name    string       `json:"name"`
	Jail    string       `json:"jail"`   // its owner, also after that jail is gone
	Bridge  string       `json:"bridge"` // empty: not attached
	Address netip.Prefix `json:"address"`
	Gateway netip.Prefix `json:"gateway"`
	MACs    [2]MAC       `json:"macs"` // on the host, in the jail

	// Fault, if set, is why the jail cannot use the link as Attach left it. Attach repairs it.
	Fault string `json:"-"`
	// Unknown, if set, is why the jail's end of the link could not be read.
	Unknown string `json:"-"`
}

// A MAC is the hardware address of an interface.
type MAC [6]byte

func (m MAC) String() string { return net.HardwareAddr(m[:]).String() }

// UnusedGateways returns the gateway addresses of a bridge that none of its links needs.
// Other addresses, which an operator may have added, are not included.
func (n Net) UnusedGateways(bridge string) []netip.Prefix {
	used := map[netip.Prefix]bool{}
	for _, l := range n.Links {
		if l.Bridge == bridge && l.Address.IsValid() {
			used[apijail.Gateway(l.Address)] = true
		}
	}

	return slices.DeleteFunc(slices.Clone(n.Bridges[bridge]), func(p netip.Prefix) bool {
		return used[p] || p != apijail.Gateway(p)
	})
}

// JailName returns the name under which a driver knows the jail of a document: "web" becomes "keel-web".
func JailName(name string) string { return "keel-" + name }
