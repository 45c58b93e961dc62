package contract

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/await"
)

// start starts Sleep in a jail and returns its process ID.
func (f *jailFixture) start(name string) (pid int) {
	f.Helper()
	f.do(f.d.Jails.Start(f.Context(), name, driver.Command{Argv: f.h.Sleep}))

	j := f.jails()[name]
	if !j.Alive || j.PID == 0 || j.Started.IsZero() || j.Exit != nil {
		f.Errorf("started: %+v", j)
	}

	return j.PID
}

// awaitEntry waits until the command is in its jail. On a slow host, Start returns before that.
func (f *jailFixture) awaitEntry(name string) driver.Running {
	f.Helper()
	await.Until(f, "the command has entered "+name, func() bool { return !f.jails()[name].Starting })

	return f.jails()[name]
}

// awaitExit waits until the command in a jail has exited and returns its status, or -1 if that is
// unknown.
func (f *jailFixture) awaitExit(name string) int {
	f.Helper()

	late := time.NewTimer(time.Minute)
	defer late.Stop()

	poll := time.NewTicker(20 * time.Millisecond)
	defer poll.Stop()

	for f.jails()[name].Alive {
		select {
		case <-late.C:
			f.Fatalf("the command in %s does not end", name)
		case <-poll.C:
		}
	}

	j := f.jails()[name]
	if j.PID != 0 {
		f.Errorf("it has ended and has the process %d", j.PID)
	}
	if j.Exit == nil {
		return -1
	}

	return *j.Exit
}

func (f *jailFixture) jailLives() {
	f.jail("ka")
	f.start("ka")
	f.equal("root", f.jails()["ka"].Root, f.path("ka"))
	f.do(f.d.Jails.Destroy(f.Context(), "ka"))

	if _, ok := f.jails()["ka"]; ok {
		f.Error("a destroyed jail is listed")
	}

	f.is(f.d.Jails.Destroy(f.Context(), "ka"), driver.ErrNotFound)
	f.do(f.d.Jails.Forget(f.Context(), "ka"))
	f.do(f.d.Jails.Forget(f.Context(), "ka"))
}

func (f *jailFixture) neighbour() {
	ctx := f.Context()
	jails := f.d.Jails

	for _, name := range []string{"ka", "ka-b"} {
		f.jail(name)
		f.do(jails.SetLimits(ctx, name, driver.Limits{CPU: 50, Memory: 1 << 28}))
		f.start(name)
	}

	before := f.awaitEntry("ka-b")
	f.start("ka")

	f.do(jails.Stop(ctx, "ka"))
	f.do(jails.Destroy(ctx, "ka"))
	f.do(jails.RemoveLimits(ctx, "ka"))
	f.do(jails.Forget(ctx, "ka"))
	f.do(f.d.Datasets.Destroy(ctx, f.dataset("ka")))
	f.equal("jail", f.jails()["ka-b"], before)

	limits, err := jails.Limits(ctx)
	f.do(err)
	f.equal("limits", limits["ka-b"], driver.Limits{CPU: 50, Memory: 1 << 28})
}

func (f *jailFixture) startedAgain() {
	f.jail("ka")
	first := f.start("ka")
	if second := f.start("ka"); second == first {
		f.Errorf("process %d was not replaced", first)
	}
}

func (f *jailFixture) exited() {
	f.jail("ka")
	f.start("ka")
	f.h.Exit(f.T, f.d, "ka")
	f.equal("exit status", f.awaitExit("ka"), 3)
	f.start("ka")
}

func (f *jailFixture) stopped() {
	f.jail("ka")
	f.do(f.d.Jails.Stop(f.Context(), "ka"))
	f.start("ka")
	f.do(f.d.Jails.Stop(f.Context(), "ka"))
	f.equal("exit status", f.awaitExit("ka"), 128+15)
	f.do(f.d.Jails.Stop(f.Context(), "ka"))
	f.equal("root", f.jails()["ka"].Root, f.path("ka"))
}

func (f *jailFixture) restarted() {
	f.jail("ka")
	f.start("ka")
	before := f.awaitEntry("ka")

	f.d = f.h.Restart(f.T, f.d)
	f.equal("jail", f.jails()["ka"], before)

	f.do(f.d.Jails.Stop(f.Context(), "ka"))
	f.awaitExit("ka")
	f.d = f.h.Restart(f.T, f.d)
	f.equal("exit status", f.awaitExit("ka"), 128+15)
}

func (f *jailFixture) exec() {
	f.jail("ka")
	var out, stderr bytes.Buffer
	status, err := f.d.Jails.Exec(f.Context(), "ka", driver.Command{Argv: f.h.Talk},
		command.Streams{In: strings.NewReader("a\nb"), Out: &out, Err: &stderr})
	f.do(err)

	got := []any{status, out.String(), stderr.String()}
	f.equal("exit status, output and error output", got, []any{3, "a\nb", "root\n"})

	f.equal("a jail in which nothing was started", f.jails()["ka"], driver.Running{Root: f.path("ka"), HostUsers: f.d.OS == "linux"})
}

func (f *jailFixture) execInTerminal() {
	f.jail("ka")
	var out, stderr bytes.Buffer
	status, err := f.d.Jails.Exec(f.Context(), "ka", driver.Command{Argv: f.h.Talk},
		command.Streams{In: strings.NewReader("a\n\x04"), Out: &out, Err: &stderr, Terminal: make(chan command.Size)})
	f.do(err)

	if status != 3 || !strings.Contains(out.String(), "root") || stderr.Len() > 0 {
		f.Errorf("status %d, output %q, error output %q", status, &out, &stderr)
	}
}

func (f *jailFixture) execCancelled() {
	f.jail("ka")

	ctx, cancel := context.WithTimeout(f.Context(), 100*time.Millisecond)
	defer cancel()

	streams := command.Streams{Out: io.Discard, Err: io.Discard}
	_, err := f.d.Jails.Exec(ctx, "ka", driver.Command{Argv: f.h.Sleep}, streams)
	f.is(err, context.DeadlineExceeded)
}

func (f *jailFixture) unlimited() {
	f.d = f.h.Unlimited(f.T)
	f.jail("ka")
	_, err := f.d.Jails.Limits(f.Context())
	f.is(err, driver.ErrUnsupported)

	if errors.Is(err, driver.ErrUnsupported) && !strings.Contains(err.Error(), ": ") {
		f.Errorf("does not say why: %v", err)
	}

	f.is(f.d.Jails.SetLimits(f.Context(), "ka", driver.Limits{CPU: 100, Memory: 1 << 30}), driver.ErrUnsupported)
	f.is(f.d.Jails.RemoveLimits(f.Context(), "ka"), nil)
}
