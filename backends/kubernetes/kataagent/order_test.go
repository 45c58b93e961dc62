package kataagent

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/cases"
)

// faultInjector is an API server and systemd that inject random events around each of the
// agent's requests and commands.
type faultInjector struct {
	fakeAPI
	t      *testing.T
	random *rand.Rand
	left   int // remaining events
	killed bool
	runs   string // the content that the service last started with
	from   string // letter of the source, or - for none
	ref    bool
	log    []string
}

var errKilled = errors.New("killed")

func (i *faultInjector) logf(format string, args ...any) {
	i.log = append(i.log, fmt.Sprintf(format, args...))
}

func (i *faultInjector) file() string {
	file, _ := i.summary(i.t)
	return file
}

// declare publishes the current source and reference.
func (i *faultInjector) declare() {
	content := dropIn(i.from)
	if i.from == "-" {
		content = nil
	}
	if i.deliver(i.t, ref, content); !i.ref {
		i.clear(i.t)
	}
	i.logf("source %s, reference %t", i.from, i.ref)
}

func (i *faultInjector) start(ctx context.Context, c command.Cmd) (out []byte, err error) {
	if out, err = i.systemd.Run(ctx, c); err == nil && !c.Query {
		i.runs = i.file()
		i.logf("%s starts with %s", service, i.runs)
	}
	return out, err
}

// inject may trigger one random event.
func (i *faultInjector) inject(ctx context.Context) error {
	if i.left > 0 && i.random.IntN(3) == 0 {
		i.left--
		switch n := i.random.IntN(9); n {
		case 0, 1, 2, 3:
			i.from = "ABC-"[n : n+1]
			i.declare()
		case 4, 5:
			i.ref = n == 4
			i.declare()
		case 6: // the host boots
			if _, err := i.start(ctx, command.Cmd{Argv: []string{"systemctl", "restart", "--", service}}); err != nil {
				i.t.Error(err)
			}
		case 7:
			i.killed = true
		case 8: // a kubelet heartbeat
			i.set(i.t, func(o *objects) { o.Version++ })
		}
	}
	if i.killed {
		return errKilled
	}
	return nil
}

func (i *faultInjector) around(ctx context.Context, f func() error) error {
	if err := i.inject(ctx); err != nil {
		return err
	}
	err := f()
	if i.left > 0 && i.random.IntN(8) == 0 {
		i.left--
		return errUnavailable // only the response is lost
	}
	return errors.Join(err, i.inject(ctx))
}

func (i *faultInjector) Run(ctx context.Context, c command.Cmd) (out []byte, err error) {
	err = i.around(ctx, func() (err error) { out, err = i.start(ctx, c); return err })
	return out, err
}

func (i *faultInjector) node(ctx context.Context, fresh bool) (n node, err error) {
	err = i.around(ctx, func() (err error) { n, err = i.fakeAPI.node(ctx, fresh); return err })
	return n, err
}

func (i *faultInjector) source(ctx context.Context, ref kata.Ref, fresh bool) (content []byte, err error) {
	err = i.around(ctx, func() (err error) { content, err = i.fakeAPI.source(ctx, ref, fresh); return err })
	return content, err
}

func (i *faultInjector) patch(ctx context.Context, n node, changes map[string]any) (now node, err error) {
	err = i.around(ctx, func() (err error) { now, err = i.fakeAPI.patch(ctx, n, changes); return err })
	i.logf("patch %v: %v", changes, err)
	return now, err
}

// For any interleaving the agent converges: the service runs with the desired file, and
// further runs are no-ops.
func TestTarget_anyOrder(t *testing.T) {
	for seed := range cases.Count(uint64(300)) {
		fx := newFixture(t, t.TempDir())
		i := &faultInjector{fakeAPI: fakeAPI{fixture: fx}, t: t, random: rand.New(rand.NewPCG(seed, 0)), left: 6, runs: "-", from: "A", ref: true}
		i.declare()
		run := func() error {
			i.killed = false
			x := fx.target(t, i, i)
			defer x.tree.Close() //nolint:errcheck // avoids running out of descriptors
			err := ensure(t, x).Err
			i.logf("run: %v", err)
			return err
		}
		for range 4 {
			_ = run() // may fail while faults are injected
		}
		i.left = 0
		for tries := 0; run() != nil && tries < 3; tries++ {
			i.logf("again")
		}
		want := i.from
		if !i.ref {
			want = "-"
		}
		lines := len(i.log)
		if err := run(); err != nil || i.file() != want || i.runs != want || len(i.log) != lines+1 || strings.Contains(strings.Join(i.log, ""), "panic") {
			t.Fatalf("seed %d: %v, file %s, %s runs with %s, want %s:\n%s", seed, err, i.file(), service, i.runs, want, strings.Join(i.log, "\n"))
		}
	}
}
