package ui

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

const (
	// staleAfter is the age at which a reading is shown as outdated. A server that hangs causes no error until
	// readTimeout, so the age is the only sign of that.
	staleAfter  = 15 * time.Second
	readTimeout = time.Minute

	minInterval = time.Second
	maxInterval = 5 * time.Second
)

// A Source reads the current state of a fleet. It must fail rather than return outdated data.
// It is never called concurrently.
type Source func(ctx context.Context) (Fleet, error)

// A reading holds the result of the last successful read. If a later read has failed, it also holds that error.
type reading struct {
	fleet Fleet
	Time  time.Time
	Error string
}

// A poller reads a Source in the background while a browser is watching. All tabs share the result, so no HTTP request
// has to wait for the Source.
type poller struct {
	source Source
	now    func() time.Time
	wanted wait.Signal
	latest atomic.Pointer[reading]
}

// newPoller returns a poller after reading the source once, together with the error of that read.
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

// get returns the latest reading without waiting, and asks the background loop for a new one. The reading is reported
// as stale if the last read failed, or if it is older than staleAfter.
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

		// Pause longer after a slow read, to reduce the load on a large cluster.
		pause := min(max(minInterval, 4*p.now().Sub(start)), maxInterval)
		_ = wait.Sleep(ctx, pause) // the loop checks ctx
	}
}
