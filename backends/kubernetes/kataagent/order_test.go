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
	"github.com/tlspu/keel/test/cases"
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

func (d *faultInjector) logf(format string, args ...any) {
	d.log = append(d.log, fmt.Sprintf(format, args...))
}

func (d *faultInjector) file() string {
	file, _ := d.summary(d.t)
	return file
}

// declare publishes the current source and reference.
func (d *faultInjector) declare() {
	content := dropIn(d.from)
	if d.from == "-" {
		content = nil
	}
	if d.deliver(d.t, ref, content); !d.ref {
		d.clear(d.t)
	}
	d.logf("source %s, reference %t", d.from, d.ref)
}

func (d *faultInjector) start(ctx context.Context, c command.Cmd) (out []byte, err error) {
	if out, err = d.systemd.Run(ctx, c); err == nil && !c.Query {
		d.runs = d.file()
		d.logf("%s starts with %s", service, d.runs)
	}
	return out, err
}

// inject may trigger one random event.
func (d *faultInjector) inject(ctx context.Context) error {
	if d.left > 0 && d.random.IntN(3) == 0 {
		d.left--
		switch n := d.random.IntN(9); n {
		case 0, 1, 2, 3:
			d.from = "ABC-"[n : n+1]
			d.declare()
		case 4, 5:
			d.ref = n == 4
			d.declare()
		case 6: // the host boots
			if _, err := d.start(ctx, command.Cmd{Argv: []string{"systemctl", "restart", "--", service}}); err != nil {
				d.t.Error(err)
			}
		case 7:
			d.killed = true
		case 8: // a kubelet heartbeat
			d.set(d.t, func(o *objects) { o.Version++ })
		}
	}
	if d.killed {
		return errKilled
	}
	return nil
}

func (d *faultInjector) around(ctx context.Context, f func() error) error {
	if err := d.inject(ctx); err != nil {
		return err
	}
	err := f()
	if d.left > 0 && d.random.IntN(8) == 0 {
		d.left--
		return errUnavailable // only the response is lost
	}
	return errors.Join(err, d.inject(ctx))
}

func (d *faultInjector) Run(ctx context.Context, c command.Cmd) (out []byte, err error) {
	err = d.around(ctx, func() (err error) { out, err = d.start(ctx, c); return err })
	return out, err
}

func (d *faultInjector) node(ctx context.Context, fresh bool) (n node, err error) {
	err = d.around(ctx, func() (err error) { n, err = d.fakeAPI.node(ctx, fresh); return err })
	return n, err
}

func (d *faultInjector) source(ctx context.Context, ref kata.Ref, fresh bool) (content []byte, err error) {
	err = d.around(ctx, func() (err error) { content, err = d.fakeAPI.source(ctx, ref, fresh); return err })
	return content, err
}

func (d *faultInjector) patch(ctx context.Context, n node, changes map[string]any) (now node, err error) {
	err = d.around(ctx, func() (err error) { now, err = d.fakeAPI.patch(ctx, n, changes); return err })
	d.logf("patch %v: %v", changes, err)
	return now, err
}

// For any interleaving the agent converges: the service runs with the desired file, and
// further runs are no-ops.
func TestTarget_anyOrder(t *testing.T) {
	for seed := range cases.Count(uint64(300)) {
		w := newFixture(t, t.TempDir())
		d := &faultInjector{fakeAPI: fakeAPI{fixture: w}, t: t, random: rand.New(rand.NewPCG(seed, 0)), left: 6, runs: "-", from: "A", ref: true}
		d.declare()
		run := func() error {
			d.killed = false
			x := w.target(t, d, d)
			defer x.tree.Close() //nolint:errcheck // avoids running out of descriptors
			err := ensure(t, x).Err
			d.logf("run: %v", err)
			return err
		}
		for range 4 {
			_ = run() // may fail while faults are injected
		}
		d.left = 0
		for tries := 0; run() != nil && tries < 3; tries++ {
			d.logf("again")
		}
		want := d.from
		if !d.ref {
			want = "-"
		}
		lines := len(d.log)
		if err := run(); err != nil || d.file() != want || d.runs != want || len(d.log) != lines+1 || strings.Contains(strings.Join(d.log, ""), "panic") {
			t.Fatalf("seed %d: %v, file %s, %s runs with %s, want %s:\n%s", seed, err, d.file(), service, d.runs, want, strings.Join(d.log, "\n"))
		}
	}
}
