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
)

// start starts Sleep in a jail and returns its process ID.
func (b *jailFixture) start(name string) (pid int) {
	b.Helper()
	b.do(b.d.Jails.Start(b.Context(), name, driver.Command{Argv: b.h.Sleep}))

	j := b.jails()[name]
	if !j.Alive || j.PID == 0 || j.Started.IsZero() || j.Exit != nil {
		b.Errorf("started: %+v", j)
	}

	return j.PID
}

// awaitExit waits until the command in a jail has exited and returns its status, or -1 if that is
// unknown.
func (b *jailFixture) awaitExit(name string) int {
	b.Helper()

	late := time.NewTimer(time.Minute)
	defer late.Stop()

	poll := time.NewTicker(20 * time.Millisecond)
	defer poll.Stop()

	for b.jails()[name].Alive {
		select {
		case <-late.C:
			b.Fatalf("the command in %s does not end", name)
		case <-poll.C:
		}
	}

	j := b.jails()[name]
	if j.PID != 0 {
		b.Errorf("it has ended and has the process %d", j.PID)
	}
	if j.Exit == nil {
		return -1
	}

	return *j.Exit
}

func (b *jailFixture) jailLives() {
	b.jail("ka")
	b.start("ka")
	b.equal("root", b.jails()["ka"].Root, b.path("ka"))
	b.do(b.d.Jails.Destroy(b.Context(), "ka"))

	if _, ok := b.jails()["ka"]; ok {
		b.Error("a destroyed jail is listed")
	}

	b.is(b.d.Jails.Destroy(b.Context(), "ka"), driver.ErrNotFound)
	b.do(b.d.Jails.Forget(b.Context(), "ka"))
	b.do(b.d.Jails.Forget(b.Context(), "ka"))
}

func (b *jailFixture) neighbour() {
	ctx := b.Context()
	jails := b.d.Jails

	for _, name := range []string{"ka", "ka-b"} {
		b.jail(name)
		b.do(jails.SetLimits(ctx, name, driver.Limits{CPU: 50, Memory: 1 << 28}))
		b.start(name)
	}

	before := b.jails()["ka-b"]
	b.start("ka")

	b.do(jails.Stop(ctx, "ka"))
	b.do(jails.Destroy(ctx, "ka"))
	b.do(jails.RemoveLimits(ctx, "ka"))
	b.do(jails.Forget(ctx, "ka"))
	b.do(b.d.Datasets.Destroy(ctx, b.dataset("ka")))
	b.equal("jail", b.jails()["ka-b"], before)

	limits, err := jails.Limits(ctx)
	b.do(err)
	b.equal("limits", limits["ka-b"], driver.Limits{CPU: 50, Memory: 1 << 28})
}

func (b *jailFixture) startedAgain() {
	b.jail("ka")
	first := b.start("ka")
	if second := b.start("ka"); second == first {
		b.Errorf("process %d was not replaced", first)
	}
}

func (b *jailFixture) exited() {
	b.jail("ka")
	b.start("ka")
	b.h.Exit(b.T, b.d, "ka")
	b.equal("exit status", b.awaitExit("ka"), 3)
	b.start("ka")
}

func (b *jailFixture) stopped() {
	b.jail("ka")
	b.do(b.d.Jails.Stop(b.Context(), "ka"))
	b.start("ka")
	b.do(b.d.Jails.Stop(b.Context(), "ka"))
	b.equal("exit status", b.awaitExit("ka"), 128+15)
	b.do(b.d.Jails.Stop(b.Context(), "ka"))
	b.equal("root", b.jails()["ka"].Root, b.path("ka"))
}

func (b *jailFixture) restarted() {
	b.jail("ka")
	b.start("ka")
	before := b.jails()["ka"]

	b.d = b.h.Restart(b.T, b.d)
	b.equal("jail", b.jails()["ka"], before)

	b.do(b.d.Jails.Stop(b.Context(), "ka"))
	b.awaitExit("ka")
	b.d = b.h.Restart(b.T, b.d)
	b.equal("exit status", b.awaitExit("ka"), 128+15)
}

func (b *jailFixture) exec() {
	b.jail("ka")
	var out, stderr bytes.Buffer
	status, err := b.d.Jails.Exec(b.Context(), "ka", driver.Command{Argv: b.h.Talk},
		command.Streams{In: strings.NewReader("a\nb"), Out: &out, Err: &stderr})
	b.do(err)

	got := []any{status, out.String(), stderr.String()}
	b.equal("exit status, output and error output", got, []any{3, "a\nb", "root\n"})

	b.equal("a jail in which nothing was started", b.jails()["ka"], driver.Running{Root: b.path("ka"), HostUsers: b.d.OS == "linux"})
}

func (b *jailFixture) execInTerminal() {
	b.jail("ka")
	var out, stderr bytes.Buffer
	status, err := b.d.Jails.Exec(b.Context(), "ka", driver.Command{Argv: b.h.Talk},
		command.Streams{In: strings.NewReader("a\n\x04"), Out: &out, Err: &stderr, Terminal: make(chan command.Size)})
	b.do(err)

	if status != 3 || !strings.Contains(out.String(), "root") || stderr.Len() > 0 {
		b.Errorf("status %d, output %q, error output %q", status, &out, &stderr)
	}
}

func (b *jailFixture) execCancelled() {
	b.jail("ka")

	ctx, cancel := context.WithTimeout(b.Context(), 100*time.Millisecond)
	defer cancel()

	streams := command.Streams{Out: io.Discard, Err: io.Discard}
	_, err := b.d.Jails.Exec(ctx, "ka", driver.Command{Argv: b.h.Sleep}, streams)
	b.is(err, context.DeadlineExceeded)
}

func (b *jailFixture) unlimited() {
	b.d = b.h.Unlimited(b.T)
	b.jail("ka")
	_, err := b.d.Jails.Limits(b.Context())
	b.is(err, driver.ErrUnsupported)

	if errors.Is(err, driver.ErrUnsupported) && !strings.Contains(err.Error(), ": ") {
		b.Errorf("does not say why: %v", err)
	}

	b.is(b.d.Jails.SetLimits(b.Context(), "ka", driver.Limits{CPU: 100, Memory: 1 << 30}), driver.ErrUnsupported)
	b.is(b.d.Jails.RemoveLimits(b.Context(), "ka"), nil)
}
