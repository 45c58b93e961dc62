package contract

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tlspu/keel/core/command"
)

// Systemd is a fake systemd. Its state is in a file in Dir, so that it survives processes
// that die. It is a command.Runner with the output of systemctl 252 for the commands that
// Keel runs after a change, and for mask and unmask. It passes the contract Systemctl.
type Systemd struct {
	Dir string
	// Plain refuses all commands but systemctl restart and systemctl show for one unit.
	Plain bool
}

// A SystemdUnit is a unit of Systemd.
type SystemdUnit struct {
	Type      string // simple, or oneshot
	Forgotten bool   // no unit refers to the oneshot: it is unloaded after it has exited
	Fails     int    // number of next starts that fail
	Reloads   bool   // it can be reloaded
	Masked    bool

	// As systemctl shows them; set by Systemd.
	Active  string
	Result  string
	ID      string
	Starts  int // how often it was started
	Changes int // of its state
}

// SystemdState is the stored state of a Systemd.
type SystemdState struct {
	Units  map[string]*SystemdUnit
	Chroot bool     // responds like systemctl in a chroot
	Log    []string // commands that changed something, such as "restart a.service", and notes
	Starts int
	Loads  int // how often it has read its unit files
}

// Add creates a unit; a simple one runs.
func (s Systemd) Add(t testing.TB, name string, u SystemdUnit) {
	t.Helper()

	s.Change(t, func(d *SystemdState) {
		u.Active = "inactive"
		u.Result = "success"
		d.Units[name] = &u

		if u.Type == "simple" {
			d.start(&u)
		}
	})
}

// Change changes the state.
func (s Systemd) Change(t testing.TB, f func(*SystemdState)) {
	t.Helper()

	err := s.change(func(d *SystemdState) error {
		f(d)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Note adds a line to the log.
func (s Systemd) Note(line string) error {
	return s.change(func(d *SystemdState) error {
		d.Log = append(d.Log, line)
		return nil
	})
}

// Log returns the commands that changed something since the last call, and notes.
func (s Systemd) Log(t testing.TB) (log []string) {
	t.Helper()

	s.Change(t, func(d *SystemdState) {
		log = d.Log
		d.Log = nil
	})

	return log
}

// Run responds like systemctl.
func (s Systemd) Run(ctx context.Context, c command.Cmd) (out []byte, err error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("run %s: %w", c, err)
	}

	if s.Plain {
		restart := len(c.Argv) == 4 && slices.Equal(c.Argv[:3], []string{"systemctl", "restart", "--"})
		show := len(c.Argv) == 6 && slices.Equal(c.Argv[:3], []string{"systemctl", "show", "-p"}) && c.Argv[4] == "--"
		hasOptions := len(c.Env) > 0 || c.Stdin != nil || c.Unit != ""
		if (!restart && !show) || hasOptions {
			return nil, fmt.Errorf("run %s: only systemctl restart and show are allowed", c)
		}
	}

	err = s.change(func(d *SystemdState) error {
		argv := c.Argv
		isShow := len(argv) >= 4 && slices.Equal(argv[:3], []string{"systemctl", "show", "-p"}) && c.Query
		isUnitVerb := len(argv) == 4 && argv[0] == "systemctl" && argv[2] == "--"

		switch {
		case d.Chroot && argv[1] == "show":
			out = []byte("Running in chroot, ignoring command 'show'\n")
		case d.Chroot:
		case isShow && len(argv) > 5 && argv[4] == "--":
			var blocks []string
			for _, name := range d.match(argv[5:]) {
				blocks = append(blocks, d.show(name, strings.Split(argv[3], ",")))
			}

			out = []byte(strings.Join(blocks, "\n"))
		case isShow && len(argv) == 4:
			out = fmt.Appendf(nil, "Version=252\nUnitsLoadTimestampMonotonic=%d\n", d.Loads)
		case isUnitVerb && slices.Contains([]string{"start", "stop", "restart", "reload", "mask", "unmask"}, argv[1]):
			return d.act(c, argv[1], argv[3])
		case isUnitVerb && argv[1] == "reset-failed":
			if d.unit(argv[3]) == nil {
				return &command.ExitError{
					Cmd:    c,
					Code:   1,
					Stderr: "Failed to reset failed state of unit " + argv[3] + ": Unit " + argv[3] + " not loaded.\n",
				}
			}
		case slices.Equal(argv, []string{"systemctl", "daemon-reload"}):
			d.Loads++
			d.Log = append(d.Log, "daemon-reload")
		default:
			return fmt.Errorf("run %s: the fake systemd does not know this", c)
		}

		return nil
	})

	return out, err
}

// unit returns a unit by its name, which may lack the type.
func (d *SystemdState) unit(name string) *SystemdUnit {
	if !strings.Contains(name, ".") {
		name += ".service"
	}
	return d.Units[name]
}

// match returns the names of units; for patterns only those that are not inactive.
func (d *SystemdState) match(patterns []string) []string {
	var names []string
	for _, pattern := range patterns {
		suffix, all := strings.CutPrefix(pattern, "*")
		if !all {
			names = append(names, pattern)
			continue
		}

		for _, name := range slices.Sorted(maps.Keys(d.Units)) {
			if strings.HasSuffix(name, suffix) && d.Units[name].Active != "inactive" {
				names = append(names, name)
			}
		}
	}

	return names
}

func (d *SystemdState) show(name string, properties []string) string {
	props := map[string]string{
		"Type":                          "",
		"Result":                        "success",
		"Id":                            name,
		"LoadState":                     "not-found",
		"ActiveState":                   "inactive",
		"ConditionResult":               "no",
		"ConditionTimestampMonotonic":   "0",
		"InvocationID":                  "",
		"RemainAfterExit":               "no",
		"CanReload":                     "no",
		"StateChangeTimestampMonotonic": "0",
		"ReloadResult":                  "success",
	}

	if name == "-.slice" {
		props["LoadState"] = "loaded"
		props["ActiveState"] = "active"
	}

	if u := d.unit(name); u != nil {
		props["Type"] = u.Type
		props["Result"] = u.Result
		props["LoadState"] = "loaded"
		props["ActiveState"] = u.Active
		props["InvocationID"] = u.ID

		if u.Reloads {
			props["CanReload"] = "yes"
		}

		if u.Masked {
			props["Type"] = ""
			props["LoadState"] = "masked"
			props["CanReload"] = "no"
		}

		if u.ID != "" {
			props["StateChangeTimestampMonotonic"] = fmt.Sprint(2000 + u.Changes)
			props["ConditionResult"] = "yes"
			props["ConditionTimestampMonotonic"] = fmt.Sprint(1000 + d.Starts)
		}
	}

	var b strings.Builder
	for _, p := range properties {
		if value, ok := props[p]; ok {
			fmt.Fprintf(&b, "%s=%s\n", p, value)
		}
	}

	return b.String()
}

// act runs a command that changes one unit.
func (d *SystemdState) act(c command.Cmd, verb, name string) error {
	u := d.unit(name)
	if u == nil {
		return &command.ExitError{
			Cmd:    c,
			Code:   5,
			Stderr: "Failed to " + verb + " " + name + ": Unit " + name + " not found.\n",
		}
	}

	switch {
	case u.Masked && verb != "stop" && verb != "mask" && verb != "unmask":
		return &command.ExitError{
			Cmd:    c,
			Code:   1,
			Stderr: "Failed to " + verb + " " + name + ": Unit " + name + " is masked.\n",
		}
	case verb == "reload" && !u.Reloads:
		return &command.ExitError{
			Cmd:    c,
			Code:   3,
			Stderr: "Failed to reload " + name + ": Job type reload is not applicable for unit " + name + ".\n",
		}
	case verb == "reload" && u.Active != "active":
		return &command.ExitError{Cmd: c, Code: 1, Stderr: name + " is not active, cannot reload.\n"}
	}

	d.Log = append(d.Log, verb+" "+name)

	if verb == "mask" || verb == "unmask" {
		u.Masked = verb == "mask"
		d.Loads++
		return nil
	}

	u.Changes++
	switch {
	case verb == "stop":
		u.Active = "inactive"
	case verb == "restart" || u.Active != "active":
		d.start(u)
	}

	if u.Active == "failed" {
		return &command.ExitError{
			Cmd:  c,
			Code: 1,
			Stderr: "Job for " + name + " failed because the control process exited with error code.\n" +
				"See \"systemctl status " + name + "\" and \"journalctl -xeu " + name + "\" for details.\n",
		}
	}

	return nil
}

func (d *SystemdState) start(u *SystemdUnit) {
	d.Starts++
	u.Starts++

	u.ID = fmt.Sprintf("%032x", d.Starts)
	switch {
	case u.Fails > 0:
		u.Fails--
		u.Active = "failed"
		u.Result = "exit-code"
	case u.Type == "oneshot":
		u.Active = "inactive"
		u.Result = "success"

		if u.Forgotten {
			u.ID = ""
		}
	default:
		u.Active = "active"
		u.Result = "success"
	}
}

// change stores the changes that f makes, even if f fails. Processes and goroutines take
// turns.
func (s Systemd) change(f func(d *SystemdState) error) (err error) {
	name := filepath.Join(s.Dir, "systemd.json")
	lock, err := os.OpenFile(name+".lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()

	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}

	d := &SystemdState{Units: map[string]*SystemdUnit{}}

	text, err := os.ReadFile(name)
	if err == nil {
		err = json.Unmarshal(text, d)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	failed := f(d)

	text, err = json.Marshal(d)
	if err == nil {
		err = os.WriteFile(name+".new", text, 0o600)
	}
	if err == nil {
		err = os.Rename(name+".new", name)
	}

	return cmp.Or(err, failed)
}
