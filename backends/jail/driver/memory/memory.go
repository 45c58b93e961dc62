// Package memory is a driver that simulates jails in memory, and checks its calls as strictly as a real host. It also
// serves as the reference for the behaviour of the other drivers.
//
// A [Simulator] is one simulated host. Tests create one with [New], and can inject a [Fault] into any operation. The
// jail agent uses one when it runs with --driver memory, and keeps its state on a [Disk].
package memory

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/backends/jail/storage"
)

// A Simulator is a simulated host, whose jails exist only in memory. All its Drivers share one state, so a restarted
// agent finds earlier jails. It is safe for concurrent use.
type Simulator struct {
	dir    string // holds the files of volumes and snapshots; see files.go
	now    func() time.Time
	disk   *Disk // if nil, the state is lost when the process exits
	mu     sync.Mutex
	state  state
	faults func(op, object string) Fault
	failed map[[2]string]error // see Fail

	listeners sync.Map // the real loopback address of each simulated listening address
}

// state is the complete state of a simulated host, as a Disk stores it.
type state struct {
	Events    int64                     `json:"events"`    // how many bytes of the Disk's events file have been applied
	Serial    int                       `json:"serial"`    // the last number given to a dataset, content or process
	Unlimited string                    `json:"unlimited"` // why the host cannot limit jails; empty if it can
	Space     int64                     `json:"space"`     // free bytes
	Jails     map[string]*jailState     `json:"jails"`
	Limits    map[string]driver.Limits  `json:"limits"`
	Datasets  map[string]*dataset       `json:"datasets"`
	Mounts    []storage.Mount           `json:"mounts"`
	Bridges   map[string][]netip.Prefix `json:"bridges"`
	Links     map[string]driver.Link    `json:"links"`
	Ports     map[string][]apijail.Port `json:"ports"`
	Host      map[string][]netip.Prefix `json:"host"`
	Cluster   driver.Cluster            `json:"cluster,omitzero"`
	Policy    isolation.Policy          `json:"policy,omitzero"`
	Dying     time.Duration             `json:"dying"`   // see SetDyingTime
	Foreign   []string                  `json:"foreign"` // links that are not Keel's

	// Snapshots maps the name of a snapshot, and then a volume, to the serial number of the content.
	Snapshots map[string]map[string]int `json:"snapshots,omitempty"`
}

type dataset struct {
	Serial     int       `json:"serial"`
	Quota      int64     `json:"quota"`
	Origin     string    `json:"origin"`
	DyingUntil time.Time `json:"dyingUntil"`
	Busy       bool      `json:"busy"`
}

// diskSize is the free space of a new simulated host, in bytes.
const diskSize = 1 << 40

// New returns an empty simulated host. It keeps the files of its volumes in the given directory, which nothing else may
// use. The given clock decides, for example, when a command with a duration exits.
func New(dir string, now func() time.Time) *Simulator {
	return &Simulator{
		dir:    dir,
		now:    now,
		failed: map[[2]string]error{},
		state: state{
			Space:     diskSize,
			Jails:     map[string]*jailState{},
			Limits:    map[string]driver.Limits{},
			Datasets:  map[string]*dataset{},
			Bridges:   map[string][]netip.Prefix{},
			Ports:     map[string][]apijail.Port{},
			Host:      map[string][]netip.Prefix{},
			Snapshots: map[string]map[string]int{},
			Links:     map[string]driver.Link{},
		},
	}
}

// Driver returns a driver that operates on the simulated host.
func (sim *Simulator) Driver() driver.Driver {
	return driver.Driver{
		Jails:            jails{sim},
		Datasets:         datasets{sim},
		Mounts:           mounts{sim},
		Network:          network{sim},
		Snapshots:        snapshots{sim},
		Quarantine:       quarantine{sim},
		Isolate:          network{sim}.isolate,
		Dial:             dialJail,
		CheckPort:        func(apijail.Port) error { return nil },                         // no real port is ever published
		CopyDirectory:    func(_ context.Context, _, _, _, _ string) error { return nil }, // images and roots are empty
		FindChanged:      func(context.Context, string, string, string, []string) (string, error) { return "", nil },
		NoIngress:        "the memory driver cannot run nginx: use a Linux or FreeBSD node",
		Sockets:          network{sim},
		ConfigureCluster: network{sim}.configureCluster,
		NewImage: func(image, _ string) string {
			return "run keel jail-agent memory image " + image + ", with the --state-dir of the agent"
		},
	}
}

// read runs f for an operation that changes nothing.
func (sim *Simulator) read(ctx context.Context, op string, f func(*state) error) error {
	return sim.do(ctx, op, "", f)
}

// change runs f and then saves the state. It saves even if f fails, because f may have made a partial change.
func (sim *Simulator) change(ctx context.Context, op, object string, f func(*state) error) error {
	return sim.do(ctx, op, object, func(s *state) error {
		err := f(s)
		if failed := sim.disk.save(ctx, s); failed != nil {
			return failed
		}

		return err
	})
}

// changeFiles is like change, but also updates the directories of volumes and snapshots to match the new state.
func (sim *Simulator) changeFiles(ctx context.Context, op, object string, f func(*state) error) error {
	return sim.do(ctx, op, object, func(s *state) error {
		err := f(s)
		if failed := sim.disk.save(ctx, s); failed != nil {
			return failed
		}

		return errors.Join(err, sim.settle())
	})
}

// do runs one operation under the lock, and applies any fault that was injected for it.
func (sim *Simulator) do(ctx context.Context, op, object string, f func(*state) error) error {
	fault := sim.fault(op, object)
	err := fault.wait(ctx)
	if err == nil && (fault.Err == nil || fault.Lost) {
		err = sim.locked(ctx, f)
	}
	if err == nil {
		err = fault.Err
	}
	if err != nil && object != "" {
		return fmt.Errorf("%s %s: %w", op, object, err)
	}

	return err
}

// locked takes the lock and runs f. Before that, it applies new events from the Disk, and ends the commands whose time
// is up.
func (sim *Simulator) locked(ctx context.Context, f func(*state) error) error {
	sim.mu.Lock()
	defer sim.mu.Unlock()

	happened, err := sim.disk.events(&sim.state)
	if err != nil {
		return err
	}

	for name, c := range sim.state.Jails {
		if c.Alive && !c.Ends.IsZero() && !sim.now().Before(c.Ends) {
			c.end(c.Status)
			sim.disk.print(name, fmt.Sprintf("it exited with status %d", c.Status))
			happened = true
		}
	}

	if happened {
		if err := sim.disk.save(ctx, &sim.state); err != nil {
			return err
		}
	}

	return f(&sim.state)
}

// AddImage adds an empty image, given the full name of its dataset.
func (sim *Simulator) AddImage(ctx context.Context, name string) error {
	return sim.changeFiles(ctx, "add image", name, func(s *state) error {
		s.add(name, 0, "")
		return nil
	})
}

// AddForeignLink adds a link that does not belong to Keel, so that Attach fails for this name.
func (sim *Simulator) AddForeignLink(ctx context.Context, name string) error {
	return sim.change(ctx, "add link", name, func(s *state) error {
		s.Foreign = append(s.Foreign, name)
		return nil
	})
}

// MarkExited makes the command of a jail exit with the given status.
func (sim *Simulator) MarkExited(ctx context.Context, name string, status int) error {
	return sim.change(ctx, "mark exited", name, func(s *state) error {
		c, ok := s.Jails[name]
		if !ok {
			return driver.ErrNotFound
		}

		c.end(status)
		return nil
	})
}

// MarkBusy sets whether a process on the host uses a dataset. A busy dataset cannot be destroyed or restored.
func (sim *Simulator) MarkBusy(ctx context.Context, name string, busy bool) error {
	return sim.change(ctx, "mark busy", name, func(s *state) error {
		d, ok := s.Datasets[name]
		if !ok {
			return driver.ErrNotFound
		}

		d.Busy = busy
		return nil
	})
}

// WithoutLimits simulates a host that cannot limit jails. The host's ErrUnsupported errors include the given reason.
func (sim *Simulator) WithoutLimits(ctx context.Context, why string) error {
	return sim.change(ctx, "disable", "limits", func(s *state) error {
		s.Unlimited = why
		clear(s.Limits)
		return nil
	})
}

// SetDyingTime sets how long a jail's root file system remains in use after the jail is destroyed,
// to simulate FreeBSD's dying jails. During that time, destroying the file system fails with
// ErrHeld.
func (sim *Simulator) SetDyingTime(ctx context.Context, d time.Duration) error {
	return sim.change(ctx, "set", "dying time", func(s *state) error {
		s.Dying = d
		return nil
	})
}

// AddInterface adds a network interface that belongs to the host and not to Keel.
func (sim *Simulator) AddInterface(ctx context.Context, name string, address netip.Prefix) error {
	return sim.change(ctx, "add interface", name, func(s *state) error {
		s.Host[name] = []netip.Prefix{address}
		return nil
	})
}

// SetSpace sets the free space in bytes.
func (sim *Simulator) SetSpace(ctx context.Context, free int64) error {
	return sim.change(ctx, "set", "space", func(s *state) error {
		s.Space = free
		return nil
	})
}

// ForgetExits discards the exit status of every command, as if the processes that waited for the commands had been
// killed.
func (sim *Simulator) ForgetExits(ctx context.Context) error {
	return sim.change(ctx, "forget", "exits", func(s *state) error {
		for _, c := range s.Jails {
			c.Exit = nil
		}
		return nil
	})
}

// Reboot simulates a restart of the host. Datasets and snapshots survive. Jails, limits, mounts and Keel's network are
// lost.
func (sim *Simulator) Reboot(ctx context.Context) error {
	return sim.change(ctx, "reboot", "host", func(s *state) error {
		clear(s.Jails)
		clear(s.Limits)
		clear(s.Bridges)
		clear(s.Links)
		clear(s.Ports)
		s.Mounts = nil
		s.Foreign = nil
		s.Cluster = driver.Cluster{}
		s.Policy = isolation.Policy{}

		for _, d := range s.Datasets {
			d.Busy = false
		}

		return nil
	})
}

// Serial returns the serial number of a dataset, or 0 if the dataset does not exist. A dataset gets a new number when
// it is recreated or restored.
func (sim *Simulator) Serial(name string) int {
	sim.mu.Lock()
	defer sim.mu.Unlock()

	if d, ok := sim.state.Datasets[name]; ok {
		return d.Serial
	}

	return 0
}

// Starts returns how many times a command has been started in a jail since the jail was created.
func (sim *Simulator) Starts(name string) int {
	sim.mu.Lock()
	defer sim.mu.Unlock()

	if c, ok := sim.state.Jails[name]; ok {
		return c.Starts
	}

	return 0
}

// Contents returns one line for each jail, limit, dataset, mount, link, bridge and set of published ports, sorted.
// Tests use it to find leftovers.
func (sim *Simulator) Contents() []string {
	sim.mu.Lock()
	defer sim.mu.Unlock()

	var lines []string
	add := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	for name, c := range sim.state.Jails {
		add("jail %s alive=%v", name, c.Alive)
	}

	for name, l := range sim.state.Limits {
		add("limits %s cpu=%d memory=%d", name, l.CPU, l.Memory)
	}

	for name, d := range sim.state.Datasets {
		add("dataset %s quota=%d", name, d.Quota)
	}

	for _, mounted := range sim.state.Mounts {
		add("mount %s on %s", mounted.Source, mounted.Target)
	}

	for name, l := range sim.state.Links {
		add("link %s of %s on %s address=%s", name, l.Jail, l.Bridge, l.Address)
	}

	for _, name := range slices.Sorted(maps.Keys(sim.state.Bridges)) {
		add("bridge %s %v", name, sim.state.Bridges[name])
	}

	for link, ports := range sim.state.Ports {
		add("ports %v of %s", ports, link)
	}

	slices.Sort(lines)
	return lines
}
