package jail

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/command"
)

// A prober keeps one watch for each running command. Probes run beside the reconcile loop, so
// that a slow one delays no other jail.
type prober struct {
	// start runs a watch in the background. It is nil until the Manager runs.
	start   func(name string, w *watch) context.CancelFunc
	watches sync.Map // of *watch, by jail
}

// A watch is the health of one start of a command.
type watch struct {
	record  Record
	started time.Time
	cancel  context.CancelFunc
	unready atomic.Pointer[string] // why the readiness probe fails, or ""; nil before the first result
}

// update starts, replaces or stops the watch of a jail after a run.
func (p *prober) update(t *target) {
	spec := &t.rec.Spec.Spec
	running := t.history.Alive && !t.rec.Deleting && !t.rec.Outdated && !t.halted()
	if value, ok := p.watches.Load(t.name()); ok {
		w := value.(*watch)
		old := &w.record.Spec.Spec
		if running && w.started.Equal(t.history.Started) && sameJSON(old.ReadinessProbe, spec.ReadinessProbe) && sameJSON(old.LivenessProbe, spec.LivenessProbe) {
			return
		}
		w.cancel()
		p.watches.Delete(t.name())
	}
	if running && p.start != nil {
		w := &watch{record: t.rec, started: t.history.Started}
		w.cancel = p.start(t.name(), w)
		p.watches.Store(t.name(), w)
	}
}

// unready returns why a jail fails its readiness probe, or "" if it passes.
func (p *prober) unready(name string) string {
	if reason := p.result(name); reason != nil {
		return *reason
	}
	return "waiting for the readiness probe"
}

// result is like unready, but returns nil before the first result.
func (p *prober) result(name string) *string {
	if w, ok := p.watches.Load(name); ok {
		return w.(*watch).unready.Load()
	}
	return nil
}

// watch runs the probes of one command until ctx is done.
func (m *Manager) watch(ctx context.Context, name string, w *watch) {
	var probes sync.WaitGroup
	defer probes.Wait()
	if p := w.record.Spec.Spec.LivenessProbe; p != nil {
		probes.Go(func() {
			m.poll(ctx, w, p, true, func(err error) {
				if err != nil {
					m.failLiveness(ctx, name, err)
				}
			})
		})
	}
	if p := w.record.Spec.Spec.ReadinessProbe; p != nil {
		m.poll(ctx, w, p, false, func(err error) {
			reason := ""
			if err != nil {
				reason = "readiness probe failed: " + err.Error()
			}
			w.unready.Store(&reason)
		})
	} else if left := m.remaining(w, m.options.MinReady); left > 0 && sleep(ctx, left) {
		m.loop.Wake(targetID(name)) // observe whether it is still running
	}
}

// remaining returns how much of a delay after the command's start is left.
func (m *Manager) remaining(w *watch, delay time.Duration) time.Duration {
	return min(delay, w.started.Add(delay).Sub(m.options.Now()))
}

// poll runs a probe with Kubernetes' defaults, and reports each success and each failure from
// the threshold on. An unhealthy command is probed every second, to notice its recovery early.
func (m *Manager) poll(ctx context.Context, w *watch, p *apijail.Probe, healthy bool, report func(error)) {
	failures, delay := 0, m.remaining(w, time.Duration(p.InitialDelaySeconds)*time.Second)
	for sleep(ctx, delay) {
		err := m.probe(ctx, &w.record, p)
		if failures++; err == nil {
			failures, healthy = 0, true
		} else if failures >= cmp.Or(p.FailureThreshold, apijail.DefaultProbeFailureThreshold) {
			healthy = false
		}
		if err == nil || !healthy {
			report(err)
		}
		if delay = time.Second; healthy {
			delay *= time.Duration(cmp.Or(p.PeriodSeconds, apijail.DefaultProbePeriodSeconds))
		}
	}
}

// failLiveness restarts an unhealthy command, or stops it under restartPolicy Never. If that
// cannot be recorded, the next probe tries again.
func (m *Manager) failLiveness(watching context.Context, name string, cause error) {
	_, _ = m.loop.Do(watching, targetID(name), func(ctx context.Context) error {
		if err := watching.Err(); err != nil {
			return err // the result is for an earlier command
		}
		t := m.targets[name]
		reason := "liveness probe failed: " + cause.Error()
		if t.rec.Spec.Spec.RestartPolicy == apijail.Never {
			return t.record(ctx, func(r *Record) { r.Outdated, r.Failed = true, document.Printable(reason) })
		}
		t.unhealthy = reason
		return t.record(ctx, func(r *Record) { r.Outdated = true })
	})
}

func (m *Manager) probe(ctx context.Context, r *Record, p *apijail.Probe) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(cmp.Or(p.TimeoutSeconds, apijail.DefaultProbeTimeoutSeconds))*time.Second)
	defer cancel()
	link := linkOf("", r)
	address := func(port int) string { return netip.AddrPortFrom(link.Address.Addr(), uint16(port)).String() }
	switch {
	case p.Exec != nil:
		c := r.command()
		c.Argv = p.Exec.Command
		status, err := m.options.Driver.Jails.Exec(ctx, link.Jail, c, command.Streams{Out: io.Discard, Err: io.Discard})
		if err == nil && status != 0 {
			err = fmt.Errorf("%s exited with status %d", c.Argv[0], status)
		}
		return err
	case m.options.Driver.OS == "":
		return nil // the address of a simulated jail may belong to a real machine
	case p.HTTPGet != nil:
		return probeHTTP(ctx, "http://"+address(p.HTTPGet.Port)+p.HTTPGet.Path)
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address(p.TCPSocket.Port))
	if err != nil {
		return err
	}
	return conn.Close()
}

// probeHTTP uses no proxy and follows no redirect, which a jail could point at the host.
func probeHTTP(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	res, err := (&http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10}).RoundTrip(req)
	if err != nil {
		return errors.New(document.Cut(err.Error(), 200))
	}
	_ = res.Body.Close()
	if res.StatusCode < http.StatusOK || res.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("HTTP status %d", res.StatusCode)
	}
	return nil
}

// sleep waits for d, and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
