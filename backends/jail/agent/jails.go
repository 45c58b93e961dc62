package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// jailHandlers serves the endpoints that list, change and delete jails.
type jailHandlers struct {
	manager *manager.Manager
	now     func() time.Time
}

// readJail parses and validates the Jail in a request body. It refuses a document with another name.
func readJail(name string, body []byte) (*apijail.Jail, error) {
	v, err := document.ReadOne(body)
	if err == nil && v == nil {
		err = errors.New("the document is empty")
	}

	var j *apijail.Jail
	if err == nil {
		j, err = apijail.Read(v)
	}
	if err == nil && j.Metadata.Name != name {
		err = fmt.Errorf("metadata.name: is %s, but the request is for jail %s", j.Metadata.Name, document.Quote(name))
	}
	if err != nil {
		return nil, jailapi.Invalid.Errorf("%v", err)
	}

	return j, nil
}

func (h jailHandlers) put(ctx context.Context, r request) (int, any, error) {
	j, err := readJail(r.name, r.body)
	if err != nil {
		return 0, nil, err
	}

	if _, err := r.grace.Duration(); err != nil {
		return 0, nil, jailapi.Invalid.Errorf("the grace period for stopping %v", err)
	}

	res, err := h.manager.ApplyWith(ctx, j, manager.ApplyOptions{
		Recreate:  r.recreate,
		Start:     r.start,
		NoStart:   r.noStart,
		Grace:     r.grace,
		NewRoot:   r.newRoot,
		Replacing: r.replacing,
	})
	return h.applied(ctx, r.name, res, err)
}

// control returns the operation for stopping, starting or restarting a jail.
func (h jailHandlers) control(do func(context.Context, string) (drift.Result, error)) operation {
	return func(ctx context.Context, r request) (int, any, error) {
		if _, err := h.known(r.name); err != nil {
			return 0, nil, err
		}

		res, err := do(ctx, r.name)
		return h.applied(ctx, r.name, res, err)
	}
}

// withGrace wraps an operation that stops a jail, and adds support for the query parameter [jailapi.Grace]. That
// parameter replaces the jail's grace period for this one stop.
func (h jailHandlers) withGrace(stop operation) operation {
	return func(ctx context.Context, r request) (int, any, error) {
		if r.grace == "" {
			return stop(ctx, r)
		}

		if err := h.manager.SetGrace(ctx, r.name, r.grace); err != nil {
			return 0, nil, unlessBusy(ctx, err)
		}

		status, response, err := stop(ctx, r)
		if err != nil { // reset the grace period, so that a later stop is not cut short
			err = errors.Join(err, h.manager.SetGrace(context.WithoutCancel(ctx), r.name, ""))
		}

		return status, response, err
	}
}

func (h jailHandlers) shutdown(ctx context.Context, _ request) (int, any, error) {
	return http.StatusOK, struct{}{}, unlessBusy(ctx, h.manager.Shutdown(ctx))
}

// applied builds the HTTP response to a request that changes a jail. The status is 200 if the
// change was carried out, and 202 if it was stored but has failed or not finished so far.
func (h jailHandlers) applied(ctx context.Context, name string, res drift.Result, err error) (int, any, error) {
	if err != nil {
		return 0, nil, unlessBusy(ctx, err)
	}

	applied := jailapi.Applied{Changed: res.Changed, Steps: manager.Steps(res, false)}
	if now := h.find(name); now != nil {
		applied.JailStatus = *now
	}

	if res.Err != nil {
		return http.StatusAccepted, applied, nil
	}

	return http.StatusOK, applied, nil
}

func (h jailHandlers) list(ctx context.Context, _ request) (int, any, error) {
	isHidden := func(status jailapi.JailStatus) bool { return accessFrom(ctx).hides(status.Name) }

	return http.StatusOK, slices.DeleteFunc(h.manager.Status(), isHidden), nil
}

func (h jailHandlers) usage(ctx context.Context, _ request) (int, any, error) {
	isHidden := func(usage jailapi.Usage) bool { return accessFrom(ctx).hides(usage.Name) }

	return http.StatusOK, slices.DeleteFunc(h.manager.Usage.Measure(ctx), isHidden), nil
}

// find returns the status of a jail, or nil if there is no such jail.
func (h jailHandlers) find(name string) *jailapi.JailStatus {
	if status, exists := h.manager.StatusOf(name); exists {
		return &status
	}

	return nil
}

// known returns the status of a jail, or a 404 error if there is no such jail.
func (h jailHandlers) known(name string) (*jailapi.JailStatus, error) {
	if now := h.find(name); now != nil {
		return now, nil
	}
	return nil, noJail(name)
}

func noJail(name string) error {
	return jailapi.NotFound.Errorf("there is no jail %s: keel get jails lists them", document.Quote(name))
}

func (h jailHandlers) get(_ context.Context, r request) (int, any, error) {
	now, err := h.known(r.name)
	return http.StatusOK, now, err
}

// remove deletes a jail, and waits until its command has exited and the jail is gone. If the deletion fails or ctx is
// done first, remove responds with 202 and the jail's status, and the manager continues in the background.
func (h jailHandlers) remove(ctx context.Context, r request) (int, any, error) {
	res, err := h.manager.Delete(ctx, r.name)
	if errors.Is(err, driver.ErrNotFound) {
		return 0, nil, noJail(r.name)
	}
	if err != nil {
		return 0, nil, unlessBusy(ctx, err)
	}

	for {
		waiting, ok := errors.AsType[*drift.Wait](res.Err)
		if !ok || wait.Sleep(ctx, waiting.Until.Sub(h.now())) != nil {
			break
		}

		res, err = h.manager.Continue(ctx, r.name)
		if err != nil {
			res.Err = err // the status check below shows whether the jail is gone
		}
	}

	if now := h.find(r.name); res.Err != nil && now != nil && now.Record.Deleting {
		return http.StatusAccepted, now, nil
	}

	return http.StatusOK, struct{}{}, nil
}

func (h jailHandlers) diff(ctx context.Context, r request) (int, any, error) {
	j, err := readJail(r.name, r.body)
	if err != nil {
		return 0, nil, err
	}

	c, err := h.manager.Compare(ctx, j, r.recreate)
	return http.StatusOK, c, err
}
