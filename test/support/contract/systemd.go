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
	// Shows overrides properties in the output of systemctl show, until the unit is started again.
	Shows map[string]string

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
		out, err = d.respond(c)
		return err
	})

	return out, err
}

// respond runs a systemctl command on the state.
func (s *SystemdState) respond(c command.Cmd) ([]byte, error) {
	argv := c.Argv
	isShow := len(argv) >= 4 && slices.Equal(argv[:3], []string{"systemctl", "show", "-p"}) && c.Query
	isUnitVerb := len(argv) == 4 && argv[0] == "systemctl" && argv[2] == "--"

	switch {
	case s.Chroot && argv[1] == "show":
		return []byte("Running in chroot, ignoring command 'show'\n"), nil
	case s.Chroot:
		return nil, nil
	case isShow && len(argv) > 5 && argv[4] == "--":
		var blocks []string
		for _, name := range s.match(argv[5:]) {
			blocks = append(blocks, s.show(name, strings.Split(argv[3], ",")))
		}

		return []byte(strings.Join(blocks, "\n")), nil
	case argv[1] == "list-units":
		isDown := func(name string) bool { return s.Units[name].Active != "active" }
		return []byte(strings.Join(slices.DeleteFunc(s.match([]string{"*"}), isDown), "\n")), nil
	case isShow && len(argv) == 4:
		return fmt.Appendf(nil, "Version=252\nUnitsLoadTimestampMonotonic=%d\n", s.Loads), nil
	case isUnitVerb && slices.Contains([]string{"start", "stop", "restart", "reload", "mask", "unmask"}, argv[1]):
		return nil, s.act(c, argv[1], argv[3])
	case isUnitVerb && argv[1] == "reset-failed":
		if name := argv[3]; s.unit(name) == nil {
			return nil, exitWith(c, 1, "Failed to reset failed state of unit %[1]s: Unit %[1]s not loaded.\n", name)
		}
		return nil, nil
	case slices.Equal(argv, []string{"systemctl", "daemon-reload"}):
		s.Loads++
		s.Log = append(s.Log, "daemon-reload")
		return nil, nil
	}

	return nil, fmt.Errorf("run %s: the fake systemd does not know this", c)
}

// exitWith returns the error of a command that exits with a code and a message on standard error.
func exitWith(c command.Cmd, code int, format string, args ...any) error {
	return &command.ExitError{Cmd: c, Code: code, Stderr: fmt.Sprintf(format, args...)}
}

// unit returns a unit by its name, which may lack the type.
func (s *SystemdState) unit(name string) *SystemdUnit {
	if !strings.Contains(name, ".") {
		name += ".service"
	}
	return s.Units[name]
}

// match returns the names of units; for patterns only those that are not inactive.
func (s *SystemdState) match(patterns []string) []string {
	var names []string
	for _, pattern := range patterns {
		prefix, suffix, isPattern := strings.Cut(pattern, "*")
		if !isPattern {
			names = append(names, pattern)
			continue
		}

		for _, name := range slices.Sorted(maps.Keys(s.Units)) {
			if strings.HasPrefix(name, prefix) && strings.HasSuffix(name, suffix) && s.Units[name].Active != "inactive" {
				names = append(names, name)
			}
		}
	}

	return names
}

func (s *SystemdState) show(name string, properties []string) string {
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

	if u := s.unit(name); u != nil {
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
			props["ConditionTimestampMonotonic"] = fmt.Sprint(1000 + s.Starts)
		}
	}

	if u := s.unit(name); u != nil {
		maps.Copy(props, u.Shows)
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
func (s *SystemdState) act(c command.Cmd, verb, name string) error {
	u := s.unit(name)
	switch {
	case u == nil:
		return exitWith(c, 5, "Failed to %s %s: Unit %[2]s not found.\n", verb, name)
	case u.Masked && verb != "stop" && verb != "mask" && verb != "unmask":
		return exitWith(c, 1, "Failed to %s %s: Unit %[2]s is masked.\n", verb, name)
	case verb == "reload" && !u.Reloads:
		return exitWith(c, 3, "Failed to reload %[1]s: Job type reload is not applicable for unit %[1]s.\n", name)
	case verb == "reload" && u.Active != "active":
		return exitWith(c, 1, "%s is not active, cannot reload.\n", name)
	}

	s.Log = append(s.Log, verb+" "+name)

	if verb == "mask" || verb == "unmask" {
		u.Masked = verb == "mask"
		s.Loads++
		return nil
	}

	u.Changes++
	switch {
	case verb == "stop":
		u.Active = "inactive"
	case verb == "restart" || u.Active != "active":
		s.start(u)
	}

	if u.Active == "failed" {
		return exitWith(c, 1, "Job for %[1]s failed because the control process exited with error code.\n"+
			"See \"systemctl status %[1]s\" and \"journalctl -xeu %[1]s\" for details.\n", name)
	}

	return nil
}

func (s *SystemdState) start(u *SystemdUnit) {
	s.Starts++
	u.Starts++
	u.Shows = nil

	u.ID = fmt.Sprintf("%032x", s.Starts)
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
