package memory

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/wait"
)

// A jailState is the state of a simulated jail and its command.
type jailState struct {
	Root    string    `json:"root"`
	Alive   bool      `json:"alive"`
	PID     int       `json:"pid"`
	Started time.Time `json:"started"`
	Ends    time.Time `json:"ends"`   // when the command exits by itself; zero means never
	Status  int       `json:"status"` // the status with which it then exits
	Exit    *int      `json:"exit"`
	Starts  int       `json:"starts"`

	Isolated bool `json:"isolated,omitempty"`
}

// end records that the command has exited with the given status.
func (s *jailState) end(status int) {
	s.Alive = false
	s.PID = 0
	s.Exit = &status
}

// exits reports whether argv is the one simulated command that exits by itself, and parses it:
//
//	/exit STATUS [after DURATION]
//
// Every other command runs until it is stopped or killed, or until Disk.Crash is called.
func exits(argv []string) (status int, after time.Duration, ok bool) {
	if len(argv) < 2 || argv[0] != "/exit" {
		return 0, 0, false
	}

	status, err := strconv.Atoi(argv[1])
	if err == nil && len(argv) == 4 && argv[2] == "after" {
		after, err = time.ParseDuration(argv[3])
	}

	return status, after, err == nil && (len(argv) == 2 || len(argv) == 4)
}

func (j jails) Start(ctx context.Context, name string, c driver.Command) error {
	return j.m.change(ctx, "start", name, func(s *state) error {
		there, ok := s.Jails[name]
		if !ok {
			return driver.ErrNotFound
		}

		s.Serial++
		*there = jailState{
			Root:    there.Root,
			Alive:   true,
			PID:     s.Serial,
			Started: j.m.now(),
			Starts:  there.Starts + 1,

			Isolated: there.Isolated,
		}

		if status, after, ok := exits(c.Argv); ok {
			there.Status = status
			there.Ends = there.Started.Add(after)
		}

		j.m.disk.print(name, strings.Join(c.Argv, " ")+" was started, as a simulation")
		return nil
	})
}

func (j jails) Stop(ctx context.Context, name string) error {
	return j.m.change(ctx, "stop", name, func(s *state) error {
		c, ok := s.Jails[name]
		if !ok {
			return driver.ErrNotFound
		}
		if c.Alive {
			c.end(terminated)
		}

		return nil
	})
}

// terminated is the exit status after SIGTERM.
const terminated = 128 + 15

// Exec simulates a command that copies stdin to stdout, writes the user's name to stderr, and exits with status 0. Two
// commands are special. "/exit" also sets the status and a delay; see exits. "/connect SERVICE:PORT" only prints the
// address of the replica that it reaches.
func (j jails) Exec(ctx context.Context, name string, c driver.Command, s command.Streams) (status int, err error) {
	err = j.m.read(ctx, "exec", func(state *state) error {
		if _, ok := state.Jails[name]; !ok {
			return fmt.Errorf("in %s: %w", name, driver.ErrNotFound)
		}
		return nil
	})
	if err != nil {
		return 0, err
	}

	if s.Terminal != nil {
		s.Err = s.Out
	}

	if len(c.Argv) == 2 && c.Argv[0] == "/connect" {
		if failed := (network(j)).connect(ctx, c.Argv[1], s.Out); failed != nil {
			_, err = fmt.Fprintln(s.Err, failed)
			return 1, err
		}

		return 0, nil
	}

	if s.In != nil {
		if _, err := io.Copy(s.Out, s.In); err != nil {
			return 0, fmt.Errorf("exec %s in %s: %w", c.Argv[0], name, err)
		}
	}

	user := c.User
	if user == "" {
		user = "root"
	}

	if _, err := fmt.Fprintln(s.Err, user); err != nil {
		return 0, fmt.Errorf("exec %s in %s: %w", c.Argv[0], name, err)
	}

	status, after, _ := exits(c.Argv)
	if err := wait.Sleep(ctx, after); err != nil {
		return 0, fmt.Errorf("exec %s in %s: %w", c.Argv[0], name, err)
	}

	return status, nil
}

func (j jails) Forget(ctx context.Context, name string) error {
	return j.m.change(ctx, "forget", name, func(*state) error {
		if j.m.disk == nil || j.m.disk.Runs == nil {
			return nil
		}
		return j.m.disk.Runs.Forget(name)
	})
}
