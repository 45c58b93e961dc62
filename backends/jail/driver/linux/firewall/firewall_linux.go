package firewall

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/core/wait"
)

// Config is the input from which Keel's nftables table is built: the bridges, the published ports, the isolation policy
// and the cluster's network. There is no table before the first bridge.
type Config struct {
	Bridges []string          `json:"bridges"`
	Targets map[string]Target `json:"targets"` // by link
	Policy  isolation.Policy  `json:"policy"`

	// Cluster and Services are the cluster's address ranges for jails and for virtual IPs, if the host is in a cluster.
	// Subnet is this host's part of Cluster.
	Cluster   netip.Prefix      `json:"cluster"`
	Services  netip.Prefix      `json:"services"`
	Subnet    netip.Prefix      `json:"subnet,omitzero"`
	Frontends []driver.Frontend `json:"frontends,omitempty"`

	// Encrypted are the ranges that may only be reached through the tunnel.
	Encrypted []netip.Prefix `json:"encrypted,omitempty"`
}

// HasJails reports whether the host has any jails whose packets must be forwarded.
func (c Config) HasJails() bool { return len(c.Bridges) > 0 && len(c.Policy.Jails) > 0 }

// A Target is a jail with published ports.
type Target struct {
	Address netip.Prefix   `json:"address"`
	Ports   []apijail.Port `json:"ports"`

	// OnBridge lists the hostIPs in Ports that are addresses of one of Keel's bridges.
	OnBridge []netip.Addr `json:"onBridge,omitempty"`
}

func (t Target) equal(other Target) bool {
	return t.Address == other.Address && slices.Equal(t.Ports, other.Ports) && slices.Equal(t.OnBridge, other.OnBridge)
}

// A record is what a Firewall saves in its state file: its configuration, and related data such as
// the hashes of the loaded rules.
type record struct {
	Config Config `json:"config"`

	Uplinks []uplink    `json:"uplinks,omitempty"`
	Digests nft.Digests `json:"digests,omitempty"`

	// Clients maps a host port to a client address that is known to reach it, for ports that another firewall closes to
	// strangers. See clientSearch.
	Clients map[int]netip.Addr `json:"clients,omitempty"`
}

func recordFormat() statefile.Format { return statefile.Format{Version: 1, MaxSize: 256 << 20} }

// A Firewall maintains Keel's nftables table. It sends the kernel only the rules that have changed. It is safe for
// concurrent use, and other processes may use their own Firewall for the same directory at the same time.
type Firewall struct {
	// NamedClients returns client addresses that other firewalls may allow, as candidates for probes. It is optional,
	// and must be set before the Firewall is first used.
	NamedClients func(context.Context) []netip.Addr

	// ForwardedPorts returns the ports that the forwarding rules of other firewalls name. It is optional too.
	ForwardedPorts func(context.Context) []PortRange

	path string

	mu       sync.Mutex
	conn     *nft.Conn // kept open, because closing it after a change takes the kernel milliseconds
	tables   tableCache
	saved    record
	file     fs.FileInfo // the version of the state file that saved was read from
	table    *nft.Table  // built from saved; nil until it is needed
	verified uint32      // the nftables generation at which the kernel was known to have table, or 0
	probes   probeCache

	lastProbe uint32 // the counter for probe IDs; starts at a random value, because other processes also probe
}

// New returns a Firewall that keeps its state in the given directory. It does no I/O. The directory must be private,
// and must be cleared at a reboot.
func New(dir string) *Firewall {
	return &Firewall{path: dir + "/firewall.json", lastProbe: rand.Uint32()}
}

// Config returns the Config of the last Update. Do not modify it.
func (f *Firewall) Config() (Config, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	err := f.read()

	return f.saved.Config, err
}

// read loads the state file if it has changed since the last call, which happens when another process saves it.
func (f *Firewall) read() error {
	file, err := os.Stat(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	if err != nil {
		return err
	}

	if os.SameFile(file, f.file) && file.ModTime().Equal(f.file.ModTime()) {
		return nil
	}

	var saved record
	if err := recordFormat().LoadFile(f.path, &saved); err != nil {
		return err
	}

	f.saved = saved
	f.file = file
	f.table = nil
	f.verified = 0

	return nil
}

// A Status says whether the rules in the kernel still match the [Config], and which connections they have refused.
type Status struct {
	Config   Config
	Intact   bool // the Config is in effect
	Refusals isolation.Refusals

	// Findings is the result of the probes. It is not valid if ProbeErr is set.
	Findings
	ProbeErr error
	Probed   time.Time // when the probes were sent
}

// Status compares the rules in the kernel with the Config. If they match, it also reports whether the host's other
// firewalls block connections of jails, which it finds out with test packets.
func (f *Firewall) Status(ctx context.Context) (status Status, err error) {
	err = f.locked(ctx, func(loaded bool) error {
		status.Config = f.saved.Config
		if !loaded {
			return nil
		}

		plan, err := planForwarding(f.saved)
		if err != nil {
			return err
		}

		status.Intact = plan.isDone(f.saved)
		status.Refusals = f.refusals()

		if status.Intact {
			status.Findings, status.ProbeErr = f.probeAll(ctx, time.Now()) //nolint:forbidigo // the kernel's sets follow the real clock
			status.Probed = f.probes.probed
		}

		return nil
	})

	return status, err
}

// Update edits the Config with the given function, and loads the result into the kernel. It also repairs any changes
// that other programs have made to the table. The function may modify the Targets map in place. It must replace all
// other maps and slices instead of modifying them, because they are shared with the previous Config.
func (f *Firewall) Update(ctx context.Context, change func(*Config)) error {
	return f.locked(ctx, func(loaded bool) error {
		next := f.saved
		next.Config.Targets = make(map[string]Target, len(f.saved.Config.Targets))
		maps.Copy(next.Config.Targets, f.saved.Config.Targets)
		change(&next.Config)

		// Reuse the old map if nothing has changed, because reflect.DeepEqual is fast for identical maps.
		if maps.EqualFunc(next.Config.Targets, f.saved.Config.Targets, Target.equal) {
			next.Config.Targets = f.saved.Config.Targets
		}

		// An uplink may only forward while the table restricts it. So disable forwarding before the table changes, and
		// enable it afterwards.
		plan, err := planForwarding(next)
		if err != nil {
			return err
		}

		if err := setForwarding(plan.disable, "0"); err != nil {
			return err
		}

		next.Uplinks = plan.uplinks

		if err := f.apply(ctx, next, loaded); err != nil {
			return err
		}

		return setForwarding(plan.enable, "1")
	})
}

func (f *Firewall) apply(ctx context.Context, next record, loaded bool) error {
	needsTable := len(next.Config.Bridges) > 0
	if loaded == needsTable && reflect.DeepEqual(next, f.saved) {
		return nil
	}

	if !needsTable {
		return f.save(ctx, next)
	}

	old, err := f.loadedTable(loaded)
	if err != nil {
		return err
	}

	before := f.verified
	f.verified = 0

	table := f.tables.get(next)

	written, err := table.Load(f.conn.Conn, old)
	if err != nil {
		return err
	}

	next.Digests, err = table.Digests(f.conn.Conn, written, next.Digests)
	if err != nil {
		return err
	}

	forgetFlows(f.saved.Config, next.Config, loaded)

	if err := f.save(ctx, next); err != nil {
		return err
	}

	f.table = table

	// If this was the only transaction since the last check, the kernel is known to have the new table. Otherwise
	// verified remains 0, and the next call compares the whole table.
	after, err := f.conn.Generation()
	if loaded && after == before+1 && !table.Equal(old) {
		f.verified = after
	}

	return err
}

func (f *Firewall) save(ctx context.Context, next record) error {
	if err := recordFormat().SaveFile(ctx, f.path, next); err != nil {
		return err
	}

	f.saved = next
	f.file, _ = os.Stat(f.path) // after an error, the next call reads the file again

	return nil
}

// locked reloads the firewall's state file and calls use, while it locks out other goroutines and
// other processes. loaded tells use whether the nftables rules in the kernel match the saved state.
func (f *Firewall) locked(ctx context.Context, use func(loaded bool) error) (err error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	defer func() {
		if err != nil {
			f.disconnect()

			err = fmt.Errorf("nftables table %s: %w", TableName, err)
		}
	}()

	lock, err := os.OpenFile(f.path+".lock", os.O_CREATE|os.O_RDONLY, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close() //nolint:errcheck // read-only

	poll := wait.Poll{Interval: time.Millisecond, MaxInterval: 10 * time.Millisecond, Timeout: time.Minute}

	err = poll.Until(ctx, func() (bool, error) { return unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil, nil })
	if err != nil {
		return fmt.Errorf("lock %s: %w", lock.Name(), err)
	}

	if err := f.read(); err != nil {
		return err
	}

	loaded, err := f.isLoaded()
	if err != nil {
		return err
	}

	return use(loaded)
}

// loadedTable returns what the kernel has of the saved table, or nil if that must be replaced as a whole.
func (f *Firewall) loadedTable(isIntact bool) (*nft.Table, error) {
	switch {
	case isIntact:
		return f.table, nil
	case f.table == nil, len(f.saved.Config.Bridges) == 0:
		return nil, nil
	default:
		return f.table.AsLoaded(f.conn.Conn, f.saved.Digests)
	}
}

func (f *Firewall) isLoaded() (loaded bool, err error) {
	if f.conn == nil {
		f.conn, err = nft.Connect()
	}

	if err != nil || len(f.saved.Config.Bridges) == 0 {
		return false, err
	}

	generation, err := f.conn.Generation()
	if err != nil || generation == f.verified {
		return err == nil, err
	}

	if f.table == nil {
		f.table = f.tables.get(f.saved)
	}

	loaded, err = f.table.IsLoaded(f.conn.Conn, f.saved.Digests)
	if loaded {
		f.verified = generation
	}

	return loaded, err
}

func (f *Firewall) disconnect() {
	if f.conn != nil {
		_ = f.conn.CloseLasting() // nothing is buffered
		f.conn = nil
	}
}
