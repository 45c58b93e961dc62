package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// apply sends a Jail to the agent. A jail that is stored and does not run is an error,
// because the agent may never succeed.
func apply(ctx context.Context, env plugin.Env, doc plugin.Doc, dryRun bool) drift.Result {
	j, err := apijail.Read(doc.Value)
	if err != nil {
		return drift.Result{Target: doc.Source, Err: report.Invalid(err)}
	}

	s := settingsOf(env)
	name := j.Metadata.Name

	r := drift.Result{Target: id(name)}
	if dryRun {
		c, err := s.compare(ctx, j)
		switch {
		case c.Conflict != "":
			err = &report.ExitError{Code: report.ExitConflict, Err: errors.New(c.Conflict)}
		case c.Failure != "":
			err = errors.New(c.Failure)
		}

		r.Err = err
		r.Steps = outcomes(c.Steps)
		return r
	}

	return s.change(ctx, env, jailapi.PutJail, name, j)
}

// change sends a request that changes a jail. It waits while the agent is carrying it out, and
// with --wait until the jail is ready.
func (s *Settings) change(ctx context.Context, env plugin.Env, pattern, name string, body any) drift.Result {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()

	got, err := s.call(ctx, pattern, name, body)

	var applied jailapi.Applied
	if err == nil {
		err = got.decode(&applied)
	}

	r := drift.Result{Target: id(name), Changed: applied.Changed, Steps: outcomes(applied.Steps), Err: err}
	if err != nil {
		return r
	}

	check := func(now *jailapi.JailStatus, err error) (bool, error) {
		if err != nil {
			return true, err
		}
		return s.settled(&applied.JailStatus, now)
	}

	done := false
	done, r.Err = check(&applied.JailStatus, nil)
	if !done {
		r.Err = s.await(ctx, env, &applied.JailStatus, func(now *jailapi.JailStatus, err error) (bool, error) {
			done, err := check(now, err)
			if done && err == nil {
				err = superseded(pattern, body, now)
			}

			return done, err
		})
	}

	return r
}

// settled reports whether there is no reason to wait any longer, and the error if the jail is
// not as requested. first is the status in the response to the request.
func (s *Settings) settled(first, now *jailapi.JailStatus) (bool, error) {
	exit := now.LastExit
	stopped := now.Phase == jailapi.Stopped && now.LastError == ""
	switch {
	case now.Progressing:
		return false, nil
	case now.PullFailed:
		return true, errors.New(now.LastError)
	case stopped && now.Record.Stopped && first.Record.Stopped && s.Wait:
		return true, fmt.Errorf("the jail was stopped and cannot become ready; the spec is stored: run keel start %s",
			now.Name)
	case stopped && now.Record.Stopped && first.Record.Stopped, stopped &&
		exit != nil &&
		exit.Code != nil &&
		*exit.Code == 0 &&
		now.Message == "":
		return true, nil
	case stopped, exit != nil &&
		now.LastError == "" &&
		(now.Phase == jailapi.BackOff || (!now.Ready && now.Restarts > first.Restarts)):
		if exit == nil || (stopped && now.Message != "") {
			return true, errors.New(state(now))
		}
		return true, fmt.Errorf("%s (see keel logs %s)", exit, now.Name)
	case now.Phase == jailapi.Running && now.LastError == "" && (now.Ready || !s.Wait):
		return true, nil
	case s.Wait:
		return false, nil
	}

	return true, fmt.Errorf("%s; the spec is stored and the %s keeps trying (see keel get jails %s)",
		cmp.Or(cause(now), string(now.Phase)), s.server(), now.Name)
}

// remove deletes a jail.
func remove(ctx context.Context, env plugin.Env, name string) error {
	s := settingsOf(env)

	ctx, cancel := s.withTimeout(ctx)
	defer cancel()

	got, err := s.call(ctx, jailapi.DeleteJail, name, nil)
	if err != nil || got.status != http.StatusAccepted {
		return err
	}

	var now jailapi.JailStatus
	if err := got.decode(&now); err != nil {
		return err
	}

	if s.Wait || s.Context != "" {
		return s.await(ctx, env, &now, func(now *jailapi.JailStatus, err error) (bool, error) {
			if exitCode(err) == report.ExitNotFound {
				return true, nil
			}

			again := now.Record.Spec != nil && !now.Record.Deleting // it was applied again
			return again, err
		})
	}

	return fmt.Errorf("is not deleted yet: %s: the agent continues; wait with --wait, or see keel get jails %s",
		state(&now), name)
}

// pollInterval is how often --wait polls the status.
const pollInterval = 200 * time.Millisecond

// await polls a jail's status until done returns true or an error. It prints each new
// state to standard error, and keeps polling while the agent restarts.
func (s *Settings) await(
	ctx context.Context,
	env plugin.Env,
	now *jailapi.JailStatus,
	done func(*jailapi.JailStatus, error) (bool, error),
) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()

	poller := *s
	poller.Node = "" // the node itself may still report the previous generation
	name := now.Name
	last := ""

	for text := state(now); ; {
		if text != last {
			last = text
			_, _ = fmt.Fprintf(env.Err, "Waiting: %s: %s\n", id(name), document.Printable(text))
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
		}

		next := &jailapi.JailStatus{}

		got, err := poller.call(ctx, jailapi.GetJail, name, nil)
		if err == nil {
			err = got.decode(next)
		}

		switch {
		case errors.Is(ctx.Err(), context.Canceled):
			return fmt.Errorf("interrupted while waiting: %s: the %s continues", last, s.server())
		case ctx.Err() != nil:
			return fmt.Errorf("not done after %s: %s: the %s continues; see keel get jails %s",
				s.Timeout, last, s.server(), name)
		case exitCode(err) == report.ExitUnreachable:
			text = err.Error()
			continue
		}

		if over, err := done(next, err); over || err != nil {
			return err
		}

		text = state(next)
	}
}

// server names what the settings connect to.
func (s *Settings) server() string {
	if s.Context != "" {
		return "control plane"
	}
	return "agent"
}

// state formats the phase of a jail and its cause.
func state(now *jailapi.JailStatus) string {
	text := string(now.Phase)
	if why := cause(now); why != "" {
		text += ": " + why
	}

	return text
}

func id(name string) string { return "jail/" + name }

// exitCode returns the code of an error, or 0 if it has none.
func exitCode(err error) int {
	if exit := (*report.ExitError)(nil); errors.As(err, &exit) {
		return exit.Code
	}
	return 0
}

// outcomes converts the steps of a response.
func outcomes(steps []jailapi.Step) []drift.Outcome {
	list := make([]drift.Outcome, len(steps))
	for i, s := range steps {
		o := drift.Outcome{Step: drift.Step{Text: s.Text}}
		switch s.Result {
		case report.Changed:
			o.Changed = true
		case "undone":
			o.Undone = true
		case "skipped":
			o.Skipped = true
		case "noted":
			o.Step.Note = s.Error
		case "refused":
			o.Refused = s.Error
		case "failed":
			o.Err = errors.New(s.Error)
		}

		list[i] = o
	}

	return list
}
