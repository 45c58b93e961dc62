package freebsd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/lazy/regexp"
)

func (j jails) Start(ctx context.Context, name string, c driver.Command) error {
	if err := j.start(ctx, name, c); err != nil {
		return fmt.Errorf("start %s in jail %s: %w", c.Argv[0], name, err)
	}
	return nil
}

func (j jails) start(ctx context.Context, name string, c driver.Command) error {
	there, err := j.find(ctx, name)
	if err != nil {
		return err
	}

	if err := j.killCommand(ctx, name); err != nil {
		return err
	}

	err = j.waitFor(ctx, "its earlier processes have not exited", func() (bool, error) {
		if j.sessionsApart.Load() > 0 {
			return j.killLeftovers(ctx, there)
		}

		_, err := j.do(ctx, pkillPath, "-KILL", "-j", strconv.Itoa(there.id))

		exit := new(command.ExitError)
		if err != nil && (!errors.As(err, &exit) || exit.Code != 1) { // 1: no match
			return false, err
		}

		return j.empty(ctx, there)
	})
	if err != nil {
		return err
	}

	// Clear the old record first. Otherwise began would take the time of the new commandFile for the start of the
	// previous command.
	if err := j.Runs.Clear(name); err != nil {
		return err
	}

	argv, err := j.prepare(ctx, j.jailDir(name)+commandFile, there, c)
	if err != nil {
		return err
	}

	err = j.Runs.Start(ctx, name, argv, func(ctx context.Context, argv []string) error {
		_, err := j.do(ctx, append([]string{daemonPath, "-f"}, argv...)...)
		return err
	})
	if err == nil {
		_, err = j.List(ctx) // waits until the command is in the jail, where the next Start can find and kill it
	}

	return err
}

// killCommand kills the most recently started main command of a jail. Unlike pkill and jail(8), it
// also catches a process that is still being launched and has not entered the jail yet. Such a
// process would otherwise run alongside the next command.
func (j jails) killCommand(ctx context.Context, name string) error {
	if err := j.Runs.CancelStart(name); err != nil {
		return err
	}

	return j.signal(ctx, name, "KILL")
}

// killLeftovers kills the processes of a jail, except those that the agent is running there through Jails.Exec. It
// returns true if there was nothing to kill.
func (j jails) killLeftovers(ctx context.Context, jail jailInfo) (bool, error) {
	processes, err := j.processes(ctx)
	if err != nil {
		return false, err
	}

	pids := leftovers(processes, jail.id, os.Getpid())
	if len(pids) == 0 {
		return true, nil
	}

	_, err = j.do(ctx, append([]string{killPath, "-KILL"}, pids...)...)

	return false, unless(err, "No such process")
}

// leftovers returns the IDs of the processes in a jail that do not descend from the agent. The processes of an Exec do
// descend from the agent. The jail's command does not, because it is started detached.
func leftovers(processes map[int]process, jail, agent int) (pids []string) {
	for pid, p := range processes {
		ancestor := p
		for range len(processes) { // ps does not read all processes at one instant, so the parents may form a loop
			if ancestor.jail != jail || ancestor.parent == agent {
				break
			}

			ancestor = processes[ancestor.parent]
		}

		inSession := ancestor.jail == jail && ancestor.parent == agent
		if p.jail == jail && !inSession {
			pids = append(pids, strconv.Itoa(pid))
		}
	}

	return pids
}

// commandFile is the name of the per-jail file that describes the main command that was started
// last. The file's modification time is set to the moment at which that command entered the jail.
const commandFile = "/command.json"

func (j jails) Exec(ctx context.Context, name string, c driver.Command, s command.Streams) (status int, err error) {
	var argv []string

	if c.Apart {
		j.sessionsApart.Add(1)
		defer j.sessionsApart.Add(-1)
	}

	in, err := j.find(ctx, name)
	if err == nil {
		file := j.jailDir(name) + "/exec-" + rand.Text()
		defer os.Remove(file) //nolint:errcheck // it is also removed with the jail
		argv, err = j.prepare(ctx, file, in, c)
	}

	if err == nil {
		status, err = j.Run.Attach(ctx, command.Cmd{Argv: argv}, s)
	}
	if err != nil {
		return 0, fmt.Errorf("run %s in jail %s: %w", c.Argv[0], name, err)
	}

	return status, nil
}

// stopSignal matches the stop signals that an image may choose. Stop sends TERM instead of any other signal.
var stopSignal = regexp.MustCompile(`^(HUP|INT|QUIT|ABRT|KILL|USR1|USR2|WINCH|[1-9])$`)

func (j jails) Stop(ctx context.Context, name string) error {
	p, _ := readProcessSpec(j.jailDir(name) + commandFile) // if the file is unreadable, send the default signal
	signal := strings.TrimPrefix(strings.ToUpper(p.StopSignal), "SIG")
	if !stopSignal.MatchString(signal) {
		signal = "TERM"
	}

	if err := j.signal(ctx, name, signal); err != nil {
		return fmt.Errorf("stop the command in jail %s: %w", name, err)
	}

	return nil
}

func (j jails) signalByNumber(ctx context.Context, name string, signal int) error {
	return j.signal(ctx, name, strconv.Itoa(signal))
}

// signal sends a signal to the jail's command. It does nothing if the command is not running.
func (j jails) signal(ctx context.Context, name, signal string) error {
	list, err := j.List(ctx)
	r, ok := list[name]
	switch {
	case err == nil && !ok:
		return driver.ErrNotFound
	case r.Alive:
		_, err = j.do(ctx, killPath, "-"+signal, strconv.Itoa(r.PID))
	}

	return unless(err, "No such process")
}

func (j jails) Forget(_ context.Context, name string) error {
	if err := errors.Join(j.Runs.Forget(name), os.RemoveAll(j.jailDir(name))); err != nil {
		return fmt.Errorf("forget jail %s: %w", name, err)
	}
	return nil
}
