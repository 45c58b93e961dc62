package memory

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// A Disk persists a simulated host across restarts of the agent. Only the agent writes the state, to memory.json. Other
// processes append events to memory.events, which the agent reads before each operation, so no lock is needed.
type Disk struct {
	Files *host.Tree             // the agent's directory
	Dir   string                 // the path of Files
	Pool  string                 // the pool whose name begins the names of Keel's datasets
	Runs  *supervisor.Supervisor // stores the simulated output of commands; may be nil
}

const (
	stateFile  = "/memory.json"
	filesDir   = "/memory"
	eventsFile = "/memory.events"
)

func stateFormat() statefile.Format {
	return statefile.Format{Version: 1, MaxSize: 256 << 20}
}

// Open loads the simulated host that is stored on a Disk, or returns an empty host if none is stored yet.
func Open(d Disk, now func() time.Time) (*Simulator, error) {
	m := New(d.Dir+filesDir, now)
	m.disk = &d

	if err := d.load(&m.state); err != nil {
		return nil, err
	}

	return m, errors.Join(removeAll(m.dir+stagingDir), m.settle())
}

func (d *Disk) load(s *state) error {
	err := stateFormat().Load(d.Files, stateFile, s)

	switch {
	case err == nil || statefile.IsMissing(err):
		return nil
	case statefile.IsNewer(err):
		return fmt.Errorf("read the simulated host: %w", err)
	default:
		return fmt.Errorf("read the simulated host from memory.json: %w: "+
			"remove the file to start with an empty simulated host",
			err)
	}
}

// save writes the state. It does not sync the file, so the simulation may revert to an older state if the real machine
// crashes. It does nothing for a nil Disk.
func (d *Disk) save(ctx context.Context, s *state) error {
	if d == nil {
		return nil
	}

	err := stateFormat().Save(context.WithoutCancel(ctx), d.Files, stateFile, s, host.Attr{Unsynced: true})
	if err != nil {
		return fmt.Errorf("save the simulated host: %w", err)
	}

	return nil
}

// Crash simulates a crash of the named jail's command, with exit status 1. The agent notices this
// the next time that it checks its jails.
func (d *Disk) Crash(name string) error {
	s := New(d.Dir+filesDir, nil).state
	if err := d.load(&s); err != nil {
		return err
	}

	c, ok := s.Jails[driver.JailName(name)]
	if !ok {
		var known []string
		for _, other := range slices.Sorted(maps.Keys(s.Jails)) {
			known = append(known, strings.TrimPrefix(other, driver.JailName("")))
		}

		return fmt.Errorf("crash %s: %w: the simulated host has the jails [%s]",
			name, driver.ErrNotFound, strings.Join(known, " "))
	}

	if !c.Alive {
		return fmt.Errorf("crash %s: its command is not running: see keel get jails %[1]s", name)
	}

	return d.Files.Append(eventsFile, []byte("crash "+name+"\n"))
}

// Image adds an empty base image, such as base/15.0-web, to the simulated host. The agent notices
// this the next time that it checks its jails.
func (d *Disk) Image(name string) error {
	if err := apijail.CheckImage(name); err != nil {
		return fmt.Errorf("image %q %w", name, err)
	}

	if !apijail.IsBaseImage(name) {
		return fmt.Errorf("image %q must begin with base/, such as base/15.0-web", name)
	}

	return d.Files.Append(eventsFile, []byte("image "+name+"\n"))
}

// events applies the simulated crashes and new images that other processes have appended to memory.events since the
// last call. It reports whether there were any.
func (d *Disk) events(s *state) (happened bool, err error) {
	if d == nil {
		return false, nil
	}

	data, next, err := d.Files.Tail(eventsFile, s.Events, 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read the events of the simulated host: %w", err)
	}

	whole := bytes.LastIndexByte(data, '\n') + 1
	s.Events = next - int64(len(data)-whole)
	for line := range strings.Lines(string(data[:whole])) {
		event, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch c := s.Jails[driver.JailName(name)]; event {
		case "crash":
			if c != nil && c.Alive {
				c.end(1)
				d.print(driver.JailName(name), "it crashed with status 1")
			}
		case "image":
			if image := d.Pool + "/keel/" + name; s.Datasets[image] == nil {
				s.add(image, 0, "")
			}
		}
	}

	return whole > 0, nil
}

// print adds a line to the output of a jail, if the Disk has a supervisor. It ignores errors.
func (d *Disk) print(name, line string) {
	if d != nil && d.Runs != nil {
		_ = d.Runs.Print(name, "memory driver: "+line)
	}
}
