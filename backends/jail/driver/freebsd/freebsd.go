// Package freebsd is the driver that runs jails on FreeBSD, with ZFS for storage, epair interfaces for the network, and
// pf as the firewall.
//
// The jail agent calls [New] with [Options] to get a [driver.Driver], and [Prerequisites] to check a host. [Enter] runs
// in the helper process that starts a command in a jail.
//
// Apart from jail_attach(2) and statfs(2), the driver only runs programs of the base system, through a [Runner]. The
// package therefore also compiles and is tested on Linux.
//
// Root in a jail has every network privilege, so on a shared bridge it could take another jail's address or MAC. pf
// cannot tell the members of a bridge apart without sysctls that affect all bridges of the host. The bridge therefore
// only connects each jail with the host: its ports are private and do not learn, the host has static entries, and a
// jail has a /32 address. A jail can still forge its source, but sees no reply. Broadcast and multicast do not pass
// between jails, and all their traffic passes the host's firewall.
//
// FreeBSD chooses the name of a new interface, so a crash before the rename would leave an orphan, and an address
// inside a jail is invisible from the host. The driver therefore creates an interface in one command with a
// description, which holds the final name, the jail, the inner MAC and the address. It never changes other
// interfaces. The description only says what a jail should have, so the driver also looks into each jail, but spends
// at most a tenth of its time on that.
//
// The jail web is keel-web to jls and rctl. Its root is the dataset jails/web, a clone of a snapshot of its image. Its
// epair is named "kl" and 12 digits, with "a" on the bridge and "b" in the jail. Its published ports are rdr rules in
// the pf anchor keel-ingress.
package freebsd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/wait"
)

// Options configure the FreeBSD driver: its ZFS pool, its directories, and how it runs commands.
type Options struct {
	Run  Runner                 // runs commands on the host
	Root string                 // the root of the host's file system, normally "/"
	Pool string                 // the ZFS pool, such as "zroot"
	Runs *supervisor.Supervisor // starts the commands of jails, and records their results
	// Dir is a private directory for the driver's state. The path is absolute and has no symlinks.
	Dir string
	// RunDir is a private directory for the state of the pf anchor. A reboot must empty this directory, because it also
	// empties the anchor. The default is Dir.
	RunDir string

	// Enter is the command line of a program that calls [Enter]. The driver appends the file argument.
	Enter []string

	waitTimeout time.Duration // how long to wait for killed processes and busy datasets

	// Tests replace these functions, which depend on the FreeBSD kernel.
	mountedAt   func(dir string) (source string)
	snapshotDir func(datasetDir, name string) string
	identify    func(root, path string) (fileIdentity, error)
}

// A Runner runs commands on the host.
type Runner interface {
	command.Runner
	command.Attacher
}

// New returns a driver. It does not access the host.
func New(o Options) driver.Driver {
	h := newSystem(o)

	return driver.Driver{
		OS:               "freebsd",
		SoftMemoryLimits: true,
		CPULimitDelay:    cpuLimitDelay,
		Jails:            jails{h},
		Datasets:         datasets{h},
		Mounts:           mounts{h},
		Network:          network{h},
		Snapshots:        snapshots{h},
		Quarantine:       quarantine{h},
		Isolate:          firewall{h}.isolate,
		RequireTunnel:    firewall{h}.requireTunnel,
		DescribeHost:     tunnel{h}.describeHost,
		Dial:             new(net.Dialer).DialContext,
		CheckPort:        driver.CheckPort,
		CopyDirectory:    filework.Seed,
		CreateCopy:       staging{h}.createCopy,
		ImageChanged:     datasets{h}.imageChanged,
		Serial:           datasets{h}.serial,
		Overwrite:        restorer{h}.overwrite,
		FindChanged:      filework.FindChanged,
		Meter:            meter{h},
		ConfigureCluster: network{h}.configureCluster,
		CheckSandbox:     func(_ context.Context, s driver.Sandbox) error { return checkSandbox(s) },
		CheckParameters:  jails{h}.checkParameters,
		Signal:           jails{h}.signalByNumber,
		NewImage:         newImage,
	}
}

func newSystem(o Options) *system {
	o.waitTimeout = cmp.Or(o.waitTimeout, 5*time.Second)

	if o.mountedAt == nil {
		o.mountedAt = mountedAt
		o.snapshotDir = func(datasetDir, name string) string { return datasetDir + "/.zfs/snapshot/" + name }
	}

	if o.identify == nil {
		o.identify = identify
	}

	return &system{Options: o}
}

// system holds the state that all parts of the driver share.
type system struct {
	Options
	unlimited atomic.Pointer[string] // why the host cannot limit jails, once that is known
	lost      sync.Map               // by jail: the ID of the process whose exit status was never recorded

	sessionsApart atomic.Int32 // the number of running Exec calls with Command.Apart, in all jails

	mounting  sync.Mutex // held while datasets are being mounted
	numbering sync.Mutex // held while a volume gets its serial
	filling   sync.Map   // the staged datasets that are being filled
	restoring sync.Map   // a *sync.Mutex for each volume
	index     snapshotIndex

	checkedLinks checkedLinks
	anchorMu     sync.Mutex // held while the pf anchor is read or changed
}

// Programs of the base system.
const (
	arpPath      = "/usr/sbin/arp"
	daemonPath   = "/usr/sbin/daemon"
	ifconfigPath = "/sbin/ifconfig"
	jailPath     = "/usr/sbin/jail"
	devfsPath    = "/sbin/devfs"
	pfctlPath    = "/sbin/pfctl"
	jlsPath      = "/usr/sbin/jls"
	killPath     = "/bin/kill"
	mountPath    = "/sbin/mount"
	pkillPath    = "/bin/pkill"
	psPath       = "/bin/ps"
	rctlPath     = "/usr/bin/rctl"
	routePath    = "/sbin/route"
	umountPath   = "/sbin/umount"
	zfsPath      = "/sbin/zfs"
)

// timeout is the time limit for one command.
const timeout = 30 * time.Second

// query runs a command that changes nothing, and returns its output.
func (s *system) query(ctx context.Context, argv ...string) (string, error) {
	out, err := s.Run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: timeout})
	return string(out), err
}

// do runs a command that changes something, and returns its output.
func (s *system) do(ctx context.Context, argv ...string) (string, error) {
	out, err := s.Run.Run(ctx, command.Cmd{Argv: argv, Timeout: timeout})
	return string(out), err
}

// failed reports whether err comes from a command that failed and wrote one of the texts to standard error.
func failed(err error, texts ...string) bool {
	exit := new(command.ExitError)
	if !errors.As(err, &exit) {
		return false
	}

	for _, text := range texts {
		if strings.Contains(exit.Stderr, text) {
			return true
		}
	}

	return false
}

// unless returns nil if a command failed with one of the texts, and err otherwise.
func unless(err error, texts ...string) error {
	if failed(err, texts...) {
		return nil
	}
	return err
}

// classify adds the given sentinel error to a command's error if the command's stderr contains one of the texts.
func classify(err, meaning error, texts ...string) error {
	if failed(err, texts...) {
		return fmt.Errorf("%w: %w", meaning, err)
	}
	return err
}

// tree opens a directory of the host so that symlinks inside the directory cannot lead out of it.
func (s *system) tree(dir string) (*host.Tree, error) {
	return host.OpenTree(filepath.Join(s.Root, dir))
}

// inRoot opens the root of a jail as a tree and calls f with it. It returns ErrNotFound if the root does not exist.
func (s *system) inRoot(root string, f func(*host.Tree) error) error {
	tree, err := s.tree(root)
	if err != nil {
		if host.IsMissing(err) {
			err = fmt.Errorf("%w: %w", driver.ErrNotFound, err)
		}
		return err
	}
	defer func() { _ = tree.Close() }()

	return f(tree)
}

// waitFor polls f until f returns true or an error. After waitTimeout, it returns ErrBusy with the given message.
func (s *system) waitFor(ctx context.Context, what string, f func() (done bool, err error)) error {
	err := wait.Poll{Interval: s.waitTimeout / 100, Timeout: s.waitTimeout}.Until(ctx, f)
	if errors.Is(err, wait.ErrTimeout) {
		return fmt.Errorf("%s, %v later: %w", what, s.waitTimeout, driver.ErrBusy)
	}

	return err
}
