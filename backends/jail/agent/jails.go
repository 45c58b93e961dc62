package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// jailHandlers change and describe jails.
type jailHandlers struct {
	manager *manager.Manager
	now     func() time.Time
}

// readJail reads the document of the named jail.
func readJail(name string, body []byte) (*apijail.Jail, error) {
	v, err := document.ReadOne(body)
	if err == nil && v == nil {
		err = errors.New("the document is empty")
	}

	var j *apijail.Jail
	if err == nil {
		j, err = apijail.Read(v)
	}
	if err == nil && j.Metadata.Labels[clusterapi.ClusterLabel] != "" {
		err = errors.New("metadata.labels: only a control plane sets " + clusterapi.ClusterLabel)
	}
	if err == nil && j.Metadata.Labels[apijail.SurgeLabel] != "" {
		err = errors.New("metadata.labels: only the agent sets " + apijail.SurgeLabel)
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
		return 0, nil, jailapi.Invalid.Errorf("the time to stop %v", err)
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

// withGrace gives an operation that stops a jail the parameter [jailapi.Grace].
func (h jailHandlers) withGrace(stop operation) operation {
	return func(ctx context.Context, r request) (int, any, error) {
		if r.grace == "" {
			return stop(ctx, r)
		}

		if err := h.manager.SetGrace(ctx, r.name, r.grace); err != nil {
			return 0, nil, unlessBusy(ctx, err)
		}

		status, response, err := stop(ctx, r)
		if err != nil { // a later stop must not be cut short
			err = errors.Join(err, h.manager.SetGrace(context.WithoutCancel(ctx), r.name, ""))
		}

		return status, response, err
	}
}

func (h jailHandlers) shutdown(ctx context.Context, _ request) (int, any, error) {
	return http.StatusOK, struct{}{}, unlessBusy(ctx, h.manager.Shutdown(ctx))
}

// applied returns the response to a change of a jail.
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

// find returns the status of a jail, or nil.
func (h jailHandlers) find(name string) *jailapi.JailStatus {
	if status, exists := h.manager.StatusOf(name); exists {
		return &status
	}

	return nil
}

// known returns the status of a jail, or an error.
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

// remove waits until the command has exited and the jail is gone, or ctx is done.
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
			res.Err = err // its status reports whether it is gone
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
