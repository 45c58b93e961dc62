package ui

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

const (
	// staleAfter covers a server that hangs, which yields no error until readTimeout.
	staleAfter  = 15 * time.Second
	readTimeout = time.Minute

	minInterval = time.Second
	maxInterval = 5 * time.Second
)

// A Source reads the current state of a fleet. It must fail rather than return outdated data.
// It is never called concurrently.
type Source func(ctx context.Context) (Fleet, error)

// reading holds the last successful read, and the error of a later one.
type reading struct {
	fleet Fleet
	Time  time.Time
	Error string
}

// poller reads a Source while a browser is watching. All tabs share the result, and no
// request waits for the server.
type poller struct {
	source Source
	now    func() time.Time
	wanted wait.Signal
	latest atomic.Pointer[reading]
}

// newPoller makes the first read.
func newPoller(ctx context.Context, source Source, now func() time.Time) (*poller, error) {
	p := &poller{source: source, now: now, wanted: wait.NewSignal()}
	p.latest.Store(&reading{})
	return p, p.read(ctx)
}

func (p *poller) read(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	fleet, err := p.source(ctx)
	next := reading{fleet: fleet, Time: p.now()}
	if err != nil {
		next = *p.latest.Load()
		next.Error = report.OneLine(err)
	}

	p.latest.Store(&next)
	return err
}

// get returns the latest reading and requests a new one.
func (p *poller) get() (s *reading, stale bool) {
	p.wanted.Notify()

	s = p.latest.Load()

	// Round drops the monotonic clock, which stands still while a laptop is suspended.
	age := p.now().Sub(s.Time.Round(0))

	return s, s.Error != "" || age > staleAfter
}

func (p *poller) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.wanted:
		}

		start := p.now()
		_ = p.read(ctx) // the page shows the error

		// Pausing longer after a slow read spares a large cluster.
		pause := min(max(minInterval, 4*p.now().Sub(start)), maxInterval)
		_ = wait.Sleep(ctx, pause) // the loop checks ctx
	}
}
