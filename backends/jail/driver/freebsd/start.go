package freebsd

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
)

func (j jails) Start(ctx context.Context, name string, c driver.Command) error {
	if err := j.start(ctx, name, c); err != nil {
		return fmt.Errorf("start %s in jail %s: %w", c.Argv[0], name, err)
	}
	return nil
}

func (j jails) start(ctx context.Context, name string, c driver.Command) error {
	there, err := j.find(ctx, name)
	if err == nil {
		_, err = j.List(ctx) // waits for a command that is on its way into the jail
	}
	if err != nil {
		return err
	}
	err = j.waitFor(ctx, "its earlier processes have not exited", func() (bool, error) {
		if ended, err := j.empty(ctx, there); ended || err != nil {
			return ended, err
		}
		_, err := j.do(ctx, pkillPath, "-KILL", "-j", strconv.Itoa(there.id))
		if exit := new(command.ExitError); errors.As(err, &exit) && exit.Code == 1 {
			return false, nil // none is left
		}
		return false, err
	})
	if err != nil {
		return err
	}
	err = j.Runs.Start(ctx, name, inJail(name, c), func(ctx context.Context, argv []string) error {
		_, err := j.do(ctx, append([]string{daemonPath, "-f"}, argv...)...)
		return err
	})
	if err == nil {
		_, err = j.List(ctx) // waits until it is in the jail, where the next start finds it
	}
	return err
}

// inJail returns the command line that runs a command in a jail.
func inJail(name string, c driver.Command) []string {
	argv := []string{jexecPath}
	if c.User != "" {
		argv = append(argv, "-U", c.User)
	}
	return append(append(argv, name), c.Argv...)
}

func (j jails) Exec(ctx context.Context, name string, c driver.Command, s command.Streams) (status int, err error) {
	cmd := command.Cmd{Argv: inJail(name, c)}
	if c.Terminal != "" {
		cmd.Env = []string{"TERM=" + c.Terminal}
	}
	if _, err = j.find(ctx, name); err == nil {
		status, err = j.Run.Attach(ctx, cmd, s)
	}
	if err != nil {
		return 0, fmt.Errorf("run %s in jail %s: %w", c.Argv[0], name, err)
	}
	return status, nil
}

func (j jails) Stop(ctx context.Context, name string) error {
	list, err := j.List(ctx)
	r, ok := list[name]
	switch {
	case err == nil && !ok:
		err = driver.ErrNotFound
	case r.Alive:
		_, err = j.do(ctx, killPath, "-TERM", strconv.Itoa(r.PID))
		err = unless(err, "No such process")
	}
	if err != nil {
		return fmt.Errorf("stop the command in jail %s: %w", name, err)
	}
	return nil
}

func (j jails) Forget(_ context.Context, name string) error {
	if err := j.Runs.Forget(name); err != nil {
		return fmt.Errorf("forget jail %s: %w", name, err)
	}
	return nil
}
