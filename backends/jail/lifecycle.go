package jail

import (
	"context"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

// Stop stops a jail gracefully and keeps it stopped, even across reboots. Like Start and
// Restart, it returns what Apply does, or ErrNotFound.
func (m *Manager) Stop(ctx context.Context, name string) (drift.Result, error) {
	return m.control(ctx, name, func(r *Record) { r.Stopped = true })
}

// Start starts a jail that was stopped or has finished.
func (m *Manager) Start(ctx context.Context, name string) (drift.Result, error) {
	return m.control(ctx, name, func(r *Record) {
		if r.Stopped || r.Failed != "" || r.Finished != nil {
			r.restart()
		}
	})
}

// Restart stops a jail gracefully, if it is running, and starts it.
func (m *Manager) Restart(ctx context.Context, name string) (drift.Result, error) {
	return m.control(ctx, name, (*Record).restart)
}

func (r *Record) restart() { r.Stopped, r.Failed, r.Finished, r.Outdated = false, "", nil, true }

func (m *Manager) control(ctx context.Context, name string, edit func(*Record)) (drift.Result, error) {
	changed := false
	res, err := m.do(ctx, name, func(ctx context.Context) error {
		t, err := m.lookup(name)
		if err != nil {
			return err
		}
		if t.rec.Deleting {
			return refuse(driver.ErrBusy, "jail %s is being deleted or recreated: try again afterwards", name)
		}
		changed, err = m.change(ctx, t, edit)
		return err
	})
	res.Changed = res.Changed || changed
	return res, err
}

// Shutdown begins to stop all jails gracefully, for a host that is shutting down. It is not
// recorded, so the next Manager starts them again.
func (m *Manager) Shutdown(ctx context.Context) error {
	return m.loop.Call(ctx, func(context.Context) {
		m.shutdown = true
		for name, t := range m.targets {
			t.shutdown = true
			m.publish(name, t.status())
			m.loop.Wake(t.ID())
		}
	})
}

// advance adds a step after which more work follows, if necessary in another run.
func (p *plan) advance(field, text string, do action) {
	p.do(field, text, everything(), func(ctx context.Context) error {
		err := do(ctx)
		p.t.unfinished = err == nil
		return err
	}, nil)
}

// stop sends the stop signal and then returns a Wait until the command has exited or the grace
// period is over, so that other jails are not blocked. After that it reports done.
func (p *plan) stop() (done bool, err error) {
	t := p.t
	grace, _ := p.spec.StopGracePeriod.Duration() // records are valid
	passed := t.Now().Sub(t.signalled)
	switch {
	case p.observed("running") != true || grace == 0:
		return true, nil
	case t.signalled.IsZero():
		p.advance("stop", "stop the command of "+p.host, func(ctx context.Context) error {
			t.signalled = t.Now() // the grace period starts even if the signal fails
			return t.Driver.Jails.Stop(ctx, p.host)
		})
		return false, nil
	case passed < 0 || passed >= grace: // negative if the clock went back
		return true, nil
	}
	delay := min(max(passed, 100*time.Millisecond), time.Second, grace-passed)
	return false, &drift.Wait{Until: t.Now().Add(delay), Reason: "the command of " + p.host + " is stopping"}
}

// halt stops the command and destroys the jail, but keeps its root and mounts.
func (p *plan) halt() error {
	const field = "stop"
	t := p.t
	if done, err := p.stop(); !done {
		return err
	}
	p.do(field, "destroy jail "+p.host, everything(), func(ctx context.Context) error {
		if err := t.Driver.Network.Detach(ctx, linkName(t.name())); err != nil {
			return err
		}
		if err := p.destroy(ctx); err != nil {
			return err
		}
		return t.Driver.Network.Prune(ctx)
	}, nil)
	if t.rec.Outdated && !t.halted() {
		p.advance(field, "record that "+t.name()+" is restarting", func(ctx context.Context) error {
			t.mu.Lock()
			t.history.restarted(t.unhealthy)
			t.mu.Unlock()
			t.unhealthy = ""
			return t.record(ctx, func(r *Record) { r.beginProvisioning(); r.Outdated = false })
		})
	}
	return nil
}

// finish records that the restart policy leaves the command stopped.
func (p *plan) finish() {
	t := p.t
	p.advance("", "record that "+t.name()+" has finished", func(ctx context.Context) error {
		return t.record(ctx, func(r *Record) { r.Finished = &finishedRun{t.history.Exit} })
	})
}
