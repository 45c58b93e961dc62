// Package driver defines what an operating system must provide to run jails: processes, datasets, mounts, a network and
// snapshots.
//
// The main type is [Driver], which bundles interfaces such as [Jails], [Datasets] and [Network]. The subpackages linux,
// freebsd and memory each build one. The jail agent selects a Driver at startup, and the packages manager, volume and
// image change the host through it.
//
// The drivers share two more subpackages: isolation computes the firewall policy, and supervisor records the output and
// exit status of a jail's command.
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
	"github.com/tlspu/keel/core/report"
)

// Errors that callers check for. A driver wraps them with the name of the object. After any other error, the caller
// cannot know whether the object exists.
var (
	ErrNotFound   = jailapi.NewError(jailapi.NotFound, "not found")
	ErrExists     = jailapi.NewError(jailapi.Conflict, "exists already")
	ErrBusy       = storage.ErrBusy
	ErrNotMounted = errors.New("not mounted")
	ErrNoSpace    = storage.ErrNoSpace
	// ErrHeld means that a root or a temporary dataset cannot be destroyed yet, and the caller should try again later.
	// On FreeBSD, a removed jail that had a TCP connection holds its root for over a minute. A process or a backup job
	// on the host can hold a dataset for any length of time.
	ErrHeld = errors.New("still held")
	// ErrUnsupported means that this host cannot perform the operation, so a retry is pointless. The error message says
	// why, and what an operator can do.
	ErrUnsupported = jailapi.NewError(jailapi.Internal, "not supported by this host")
)

// A Driver provides jails on one operating system.
//
// Every call applies its own deadline and is safe to repeat. If a crash interrupts a call, the List methods show how
// far it got. A List method returns either a complete result or an error.
//
// Calls for different jails and datasets may run concurrently, with each other and with List methods. There are two
// exceptions, which [Share] enforces: only one call of a Network method or ConfigureCluster may run at a time, and only
// one call of Mounts.Mount.
type Driver struct {
	// OS is the operating system that images must be built for. It is empty for a simulation.
	OS string
	// QuotaNotEnforced explains why dataset quotas are recorded but not enforced. It is empty if they are enforced.
	QuotaNotEnforced string
	// UnenforcedLimits names the limits that this host cannot enforce. Jails.SetLimits ignores them, and Jails.Limits
	// reports them as 0.
	UnenforcedLimits UnenforcedLimits
	// LacksInodes returns the value of jailapi.Disk.LacksInodes. It is nil if the storage has no fixed number of inodes.
	LacksInodes func() bool
	// CopiesForSnapshots is true if a snapshot is a copy of the files, and so costs as much time and space.
	CopiesForSnapshots bool
	// NoIngress explains why the host cannot serve an Ingress. It is empty if the host can.
	NoIngress string
	// SoftMemoryLimits is true if exceeding a memory limit kills a process only when Limits.HardMemory is set. If it is
	// false, every memory limit is hard.
	SoftMemoryLimits bool
	// SocketMemory is the most, in bytes, that the buffers of TCP sockets can count against a jail's memory limit. It is 0
	// if they do not count.
	SocketMemory int64
	// CPULimitDelay is the longest time by which a CPU limit can delay the answer of a healthy process.
	CPULimitDelay time.Duration

	Jails    Jails
	Datasets Datasets
	Mounts   Mounts
	Network  Network

	Snapshots  Snapshots
	Quarantine Quarantine
	Isolate    isolation.Enforce

	// Layers is nil if the system cannot stack image layers. Each image is then unpacked into its own dataset.
	Layers Layers
	// Directories is nil if the system cannot take snapshots of a host directory.
	Directories Directories
	// Beside returns a directory for metadata about a dataset. The directory is created and destroyed with the dataset,
	// but is not part of the dataset's content or snapshots. Beside is nil if the system has no such directory.
	Beside func(dataset string) string
	// Serial mounts a dataset and returns its unique ID, which only replicated copies of the dataset share. The ID
	// reveals when another dataset has taken over the name. Serial is nil if Beside is set.
	Serial func(ctx context.Context, dataset string) (string, error)
	// CreateCopy is like Datasets.Create, for a temporary copy of a volume's data. The new dataset is encrypted in the
	// same way as original. CreateCopy is nil if all datasets have the same encryption.
	CreateCopy func(ctx context.Context, dataset, original string, fill func(dir string) error) error
	// Overwrite restores volumes from a snapshot without keeping their current content, so it can reuse that space on a
	// full disk. After an error, the caller must repeat the call. Overwrite is nil if emptying the volumes before
	// Snapshots.Restore has the same effect.
	Overwrite func(ctx context.Context, snapshot string, volumes []string) error
	// ImageChanged reports whether the files of an image have changed since root was cloned from the image. The root
	// need not exist. ImageChanged is nil if changes to an image are visible in its roots anyway.
	ImageChanged func(ctx context.Context, root string) (bool, error)
	// Pause suspends the jails, calls read, and resumes them. If read takes longer than limit, the jails resume early
	// and Pause returns ErrPauseExceeded. Pause is nil if the system cannot suspend jails.
	Pause func(ctx context.Context, jails []string, limit time.Duration, read func(context.Context) error) error
	// Maintain, if set, must be called every second. When necessary, it restarts the process that serves the jails' DNS
	// and local ports. Only a driver with Maintain supports Config.Resolver.
	Maintain func(ctx context.Context) error

	// Signal is like Jails.Stop, but sends the given signal. It is nil in the memory driver.
	Signal func(ctx context.Context, jail string, signal int) error
	// ConnectCopies gives jails that have no link the given addresses, on a network that connects them with nothing but
	// each other. The network disappears with the jails. ConnectCopies is nil if the system has no such networks.
	ConnectCopies func(ctx context.Context, addresses map[string]netip.Prefix) error
	// Dial connects from the host to a jail.
	Dial DialFunc
	// CheckPort returns an error if a program on the host already listens on the port.
	CheckPort func(apijail.Port) error
	// Exposure explains how publishing new ports would bypass the input rules of the host's firewall, or returns "" if
	// it would not. Exposure is nil if the driver cannot test that.
	Exposure func(context.Context, []apijail.Port) (string, error)
	// RelaysIPv6 is true if visitors over IPv6 reach nginx on IPv6 inside its jail. See [PortRelay.Transparent].
	RelaysIPv6 bool
	// CopyDirectory fills a new volume with a directory from a mounted root or image, or from the host. See
	// filework.Seed.
	CopyDirectory func(ctx context.Context, root, path, to, owner string) error
	// FindChanged returns the path of a file that a jail has written to its root, or "" if there is none. See
	// rootfs.FindChanged.
	FindChanged func(ctx context.Context, root, image, dir string, skip []string) (string, error)

	// AwaitExit blocks until a jail's command has exited and List shows that, and returns true. It returns false if ctx
	// is done first, or at once if it cannot watch this command. It is nil if the driver can only be polled.
	AwaitExit func(ctx context.Context, jail string) bool

	// Meter is nil in the memory driver.
	Meter Meter
	// Narrow returns listings that may omit everything outside the scope, which makes them cheaper on a host with many
	// jails. Narrow is nil if the driver only has complete listings.
	Narrow func(Scope) Listings
	// ConfigureCluster sets up the routes to the other nodes, and the virtual IPs on the default bridge. addresses
	// lists the addresses that this bridge currently has.
	ConfigureCluster func(ctx context.Context, c Cluster, addresses []netip.Prefix) error
	// DescribeHost returns the facts that a control plane checks before the host joins, except for the host's address.
	// It is nil in the memory driver.
	DescribeHost func(context.Context) (clusterapi.NodeInfo, error)
	// RequireTunnel makes the firewall drop packets from jails to the given ranges, unless the packets stay on the host
	// or enter the Mesh. The first range must be Cluster.Jails. RequireTunnel may be called at any time, even before
	// ConfigureCluster. It is nil in the memory driver.
	RequireTunnel func(ctx context.Context, ranges []netip.Prefix) error
	// ShortenKeepAlive tunes TCP keep-alives in the jail of the given process, so that they detect a lost peer within
	// seconds. It is nil if the system cannot do that.
	ShortenKeepAlive func(pid int) error
	// IsConnectedTo reports whether the jail of a process has an open TCP connection to an IPv4 address. It is nil if
	// the system cannot tell.
	IsConnectedTo func(pid int, peer netip.Addr) (bool, error)
	// AvailableMemory returns the bytes that new processes can use without swapping. It is nil if the system cannot
	// tell.
	AvailableMemory func() (int64, error)
	// CheckSandbox returns the error with which Jails.Create would reject a sandbox. The error names the field, and
	// wraps ErrUnsupported if the system lacks the feature. CheckSandbox is nil in the memory driver.
	CheckSandbox func(context.Context, Sandbox) error
	// CheckParameters is like CheckSandbox, for Config.Parameters. It is nil if the system has no jail parameters.
	CheckParameters func(context.Context, map[string]string) error
	// Sockets is set only in the memory driver.
	Sockets Sockets
	// NewImage returns instructions that tell an operator how to create a missing image, such as base/15.0-web. dataset
	// is the name of the dataset that would hold the image.
	NewImage func(image, dataset string) string
}

// Jails creates, starts and stops jails. It knows nothing about specs. Its methods take the names that [JailName]
// returns, such as keel-web.
type Jails interface {
	// List returns every jail on the host by name, including jails that do not belong to Keel.
	List(ctx context.Context) (map[string]Running, error)
	// Limits returns the active limits by jail name, including limits that deleted jails have left behind. If the host
	// cannot limit jails, both Limits and SetLimits return ErrUnsupported.
	Limits(ctx context.Context) (map[string]Limits, error)
	// Create creates a jail with its own network stack and /dev. The jail persists although it has no processes. Create
	// returns ErrExists if the name is taken, and ErrNotFound if the root does not exist.
	Create(ctx context.Context, c Config) error
	// Start kills all processes in the jail, except those of an Exec with Command.Apart, and then starts the command in
	// the background. The command keeps running if the caller exits, and its exit status and output are still recorded.
	// A nil error only means that the command was started; it may have failed since. Start returns ErrNotFound if the
	// jail does not exist.
	Start(ctx context.Context, name string, c Command) error
	// Stop sends the stop signal to the command from Start, and does not wait for the command to exit. It succeeds if
	// the command has already exited, and returns ErrNotFound if the jail does not exist.
	Stop(ctx context.Context, name string) error
	// Exec runs an additional command in the jail, waits for it, and returns its exit status. The command is killed
	// when ctx is done. Exec returns ErrNotFound if the jail does not exist.
	Exec(ctx context.Context, name string, c Command, s command.Streams) (status int, err error)
	// Destroy kills all processes of the jail and removes the jail, so that it no longer uses its root. The jail's
	// limits, exit status and output remain, and its link may remain too. Destroy returns ErrNotFound if the jail does
	// not exist.
	Destroy(ctx context.Context, name string) error
	// Forget removes the exit status and the output of a destroyed jail. It succeeds if there are none.
	Forget(ctx context.Context, name string) error
	// SetLimits replaces the limits of a jail. After an error, only some of the limits may be set. It returns
	// ErrNotFound if the jail does not exist.
	SetLimits(ctx context.Context, name string, l Limits) error
	// RemoveLimits removes the limits of a jail. It also succeeds if the jail has no limits or does not exist, or if
	// the host cannot limit jails.
	RemoveLimits(ctx context.Context, name string) error
}

// A Config describes a jail to create.
type Config struct {
	Name     string
	Hostname string
	Root     string
	// Files are mounted read-only in the jail until the jail is destroyed.
	Files []File
	// Parameters are jail(8) parameters from the allow-list of package api/jail.
	Parameters map[string]string
	Sandbox    Sandbox

	// Resolver, if set, is the DNS server that answers on port 53 of ResolverIP in the jail.
	Resolver *Resolver
}

// A File is a file that the agent mounts into a jail, such as /etc/resolv.conf or an entry of spec.files. Its content
// may be secret.
type File struct {
	Path    string
	Content string
	Mode    fs.FileMode
	Owner   string // in the format of Command.User

	// Source, if set, is the path of a file below the agent's state directory. That file is mounted instead of Content,
	// so the jail also sees later writes to it.
	Source string
}

// A Command describes a process to run in a jail. The process gets a minimal environment, and inherits no variables
// from the agent.
type Command struct {
	Argv []string // Argv[0] is looked up in the PATH of Env
	// Env holds KEY=VALUE pairs. They may be secret or come from a hostile image, so a driver must never put them in
	// the arguments or the environment of a program that runs outside the jail.
	Env        []string
	User       string // USER[:GROUP] of the jail, by name or ID; empty: root
	Dir        string // empty: /
	StopSignal string // for Start: such as "SIGINT"; empty: SIGTERM
	Terminal   string // for Exec: the type of its terminal, such as "xterm"; empty: unknown

	// Apart lets an Exec keep running when the jail's command exits or is restarted. On Linux, such an Exec has its own
	// set of processes and its own temporary file systems.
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

// Running is the state of an existing jail and its command, as Jails.List reports it.
type Running struct {
	Root string
	// HostUsers is true for a Linux jail without a user namespace.
	HostUsers bool
	// Alive is true while the command from Start is running. Other processes in the jail do not affect it.
	Alive   bool
	PID     int       // the command's process ID on the host, while it is running
	Started time.Time // when the command of the last Start began; zero if there is none, or if unknown
	// Starting is true, together with Alive, while the driver's helper process has not yet executed the command.
	// Started is updated when the helper does so.
	Starting bool
	// Exit is the exit status of the command, or 128 plus the signal's number if a signal killed it. Exit is nil if the
	// command is still running or was never started, or if the process that waited for the command was killed.
	Exit *int
	// OOMKills is the number of processes that were killed since Start for exceeding the memory limit. It is 0 if the
	// system does not report such kills.
	OOMKills int
	// Unknown, if set, is why the state of this jail's command could not be read.
	Unknown string
}

// Limits are the CPU, memory and process limits for all processes of a jail together. 0 means no limit.
type Limits struct {
	CPU    int64 `json:"cpu"`    // percent of one core
	Memory int64 `json:"memory"` // bytes
	PIDs   int64 `json:"pids"`
	// HardMemory makes the system kill a process when the jail exceeds Memory. See Driver.SoftMemoryLimits.
	HardMemory bool `json:"-"` // only the memory driver stores Limits, and it has no soft limits
}

// UnenforcedLimits holds, for each of the [Limits], the reason why a host cannot enforce it. A field is empty if that
// limit is enforced.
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

// Datasets manages the storage for images, the root file systems of jails, and volumes.
type Datasets interface {
	// List returns Keel's datasets by name: images, roots of jails, and volumes.
	List(ctx context.Context) (map[string]Dataset, error)
	// Free returns the number of bytes that can still be written to Keel's datasets.
	Free(ctx context.Context) (int64, error)
	// Used returns the number of bytes in use on the file system or pool of the datasets, including data that is not
	// Keel's.
	Used(ctx context.Context) (int64, error)
	// Path returns the mount point of a dataset on the host. The dataset need not exist.
	Path(name string) string
	// Mount makes the content of a clone visible at its Path, which may be necessary after a reboot. Without Layers,
	// it also mounts an image. The files there show their original user and group IDs, unless the clone is the root of
	// a jail with a user namespace. Mount returns ErrNotFound if the dataset does not exist.
	Mount(ctx context.Context, name string) error
	// Clone creates the dataset target from an image. It returns ErrNotFound if the image does not exist, and ErrExists
	// if target already exists.
	Clone(ctx context.Context, image, target string, quota int64) error
	// Create creates a dataset. If the dataset already exists, Create changes nothing, not even the quota. If fill is
	// not nil, Create calls it to write the initial content to a private directory. The dataset appears only after fill
	// has succeeded and the content has reached the disk.
	Create(ctx context.Context, name string, quota int64, fill func(dir string) error) error
	// CanDestroy checks in advance whether Destroy can succeed. It returns ErrBusy if Destroy would fail even after the
	// caller has removed the dataset's jail, its mounts and Keel's snapshots. It returns nil if Destroy would only fail
	// with ErrHeld, or if the dataset does not exist.
	CanDestroy(ctx context.Context, name string) error
	// SetQuota limits the size of a dataset, in bytes. It returns ErrNotFound if the dataset does not exist.
	SetQuota(ctx context.Context, name string, quota int64) error
	// Destroy removes a dataset and its content. If a jail, a mount or a process still uses the dataset after a short
	// wait, Destroy removes nothing and returns ErrBusy. It returns ErrHeld if the caller should try again later, and
	// ErrNotFound if the dataset does not exist.
	Destroy(ctx context.Context, name string) error
}

// A Dataset describes the storage of one image, one volume, or one jail's root file system. That
// storage is a ZFS dataset on FreeBSD, and a directory on Linux.
type Dataset struct {
	Quota  int64  // in bytes; 0 means no quota
	Origin string // the image from which the dataset was cloned, if any

	// Encrypted is true if ZFS encrypts the dataset.
	Encrypted bool

	// HostPath is the host directory that holds the content, if Directories.Adopt created the dataset. Datasets.Path is
	// then not used.
	HostPath string

	// Unknown, if set, is why this dataset cannot be read or used, such as a key that is not loaded.
	Unknown string
}

// Directories registers an existing host directory as a dataset, so that Keel can take snapshots and backups of it. An
// example is the ./data directory of a Compose project. Datasets.Destroy does not delete such a directory.
//
// Before a restore, the caller must ensure that no jail has mounted the directory, or a directory above or below it.
type Directories interface {
	// Check returns an error if a directory is unsuitable for snapshots or restores. The directory need not exist.
	Check(dir string) error
	// Adopt is like Datasets.Create, but uses an existing directory as the content. dir must not contain symlinks.
	Adopt(ctx context.Context, dataset, dir string) error
	// Open calls use with a path to the content of a dataset, whether adopted or not. The path is valid only in this
	// process, and only until use returns.
	Open(dataset string, use func(dir string) error) error
}

// Mounts mounts and unmounts volumes in jails. On Linux, the mounts are visible only inside the
// jail, and the Place method does not resolve symlinks.
type Mounts interface {
	// List returns the mounts of the host. If several mounts share a target, each is listed, with the topmost last.
	List(ctx context.Context) ([]storage.Mount, error)
	// Place returns the host path at which a mount for path would be made. It resolves the symlinks in path as a
	// process in the jail would, and joins the result to root. For example, if /var/run links to /run, then /var/run/db
	// becomes ROOT/run/db. If a parent directory is missing, Place joins path unchanged.
	Place(root, path string) (string, error)
	// Mount mounts source at the Place of path, and creates the mount point if necessary. It does nothing if source is
	// already mounted there. source is either the Path of a dataset, or the symlink-free path of a directory or file on
	// the host.
	//
	// Mount returns ErrExists if something else is mounted there, and ErrNotFound if source or root does not exist. It
	// returns ErrBusy if a jail uses this root, because the jail's processes could replace the mount point with a
	// symlink that leads out of the root.
	Mount(ctx context.Context, source, root, path string, readOnly bool) error
	// Unmount removes the mount at target. It returns ErrNotMounted if there is none, and ErrBusy if the mount is in
	// use.
	Unmount(ctx context.Context, target string) error
}

// Network connects jails to bridges.
type Network interface {
	// List returns the bridges and links that belong to Keel.
	List(ctx context.Context) (Net, error)
	// EnsureBridge creates the bridge if it is missing, and brings it up. Keel never removes a bridge.
	EnsureBridge(ctx context.Context, name string) error
	// Attach adds the gateway's address to the bridge, and connects the jail to the bridge with an address and a
	// default route. No other jail can take over the traffic for that address. Attach keeps the parts of the link that
	// already exist, even if their MACs differ from l.MACs. After an error, the link may be partly set up.
	//
	// If the bridge or the jail does not exist, Attach creates nothing and returns ErrNotFound. If an existing link
	// with this name does not belong to Keel or is on another bridge, Attach leaves that link unchanged and returns
	// ErrExists.
	Attach(ctx context.Context, l Link) error
	// Detach removes a link from the jail and from the host. It also works after the jail has been destroyed, and
	// succeeds if the link does not exist.
	Detach(ctx context.Context, link string) error
	// Publish replaces the host ports that are forwarded to an attached link, and repairs
	// Keel's other firewall rules.
	Publish(ctx context.Context, l Link, ports []apijail.Port) error
	// Prune removes the gateway addresses and published ports that no link uses.
	Prune(ctx context.Context) error
}

// Net is the state of Keel's network on a host.
type Net struct {
	Bridges map[string][]netip.Prefix // the addresses of each bridge, in no particular order
	Links   map[string]Link
	// Host holds the IPv4 addresses of all other interfaces, by interface name.
	Host map[string][]netip.Prefix
	// Ports holds the published ports that are in effect, by link name.
	Ports map[string][]apijail.Port
	// Policy is the firewall policy that Driver.Isolate set last. Refusals lists the connections that the firewall has
	// recently refused under this policy.
	Policy   isolation.Policy
	Refusals isolation.Refusals
	// FirewallModified is true if Keel's firewall rules differ from the rules that the driver loaded.
	FirewallModified bool
	// Blocked, if set, explains how another firewall on the host cuts the jails off from other machines or from
	// Services.
	Blocked string
	// PortsBlocked is true if that other firewall also blocks the published ports.
	PortsBlocked bool
	// BlocksOnly, if not empty, lists the host ports to which the problem in Blocked is confined.
	BlocksOnly []int
	// Exposed holds a warning for each host port that is open although the input rules of that firewall block it.
	Exposed map[int]string
}

// WarningFor returns the parts of Blocked and Exposed that concern a jail which publishes the given ports, or "".
func (n Net) WarningFor(ports []apijail.Port) (warning string) {
	isClosed := func(port apijail.Port) bool { return slices.Contains(n.BlocksOnly, port.HostPort) }
	if len(n.BlocksOnly) == 0 || slices.ContainsFunc(ports, isClosed) {
		warning = n.Blocked
	}

	for _, port := range ports {
		if exposed := n.Exposed[port.HostPort]; exposed != "" && port.Network() == "tcp" && !port.OnLoopback() {
			return report.JoinMessages(exposed, warning)
		}
	}

	return warning
}

// A Link connects a jail to a bridge. It is a pair of interfaces, with one end on the host and the other in the jail.
type Link struct {
	// Name is the common prefix of the two interface names, and has at most 14 characters. The driver appends one
	// character for each end.
	Name    string       `json:"name"`
	Jail    string       `json:"jail"`   // the jail that owns the link, even if that jail no longer exists
	Bridge  string       `json:"bridge"` // empty if the link is not attached
	Address netip.Prefix `json:"address"`
	Gateway netip.Prefix `json:"gateway"`
	MACs    [2]MAC       `json:"macs"` // the host's end, then the jail's end

	// Fault, if set, describes how the link was damaged after Attach set it up. Another Attach repairs the link.
	Fault string `json:"-"`
	// Unknown, if set, is why the jail's end of the link could not be read.
	Unknown string `json:"-"`
}

// A MAC is the hardware address of an interface.
type MAC [6]byte

func (m MAC) String() string { return net.HardwareAddr(m[:]).String() }

// UnusedGateways returns those gateway addresses of a bridge whose subnet has no jail on that bridge any more. It never
// returns the bridge's other addresses, because an operator may have added them.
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
