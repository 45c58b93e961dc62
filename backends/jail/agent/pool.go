package agent

import (
	"context"
	"net/http"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver/freebsd"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// locateState returns the path of the state directory. On FreeBSD, the default state directory is a dataset on the ZFS
// pool. The pool may still be locked, so locateState waits until it can mount the dataset.
func (a *agent) locateState(ctx context.Context, s settings) (dir string, err error) {
	if s.Driver != "freebsd" || runtime.GOOS != "freebsd" || s.StateDir != DefaultStateDir {
		return s.StateDir, nil
	}

	a.statePool = &freebsd.Options{Run: command.Exec{}, Root: "/", Pool: s.Pool}

	err = a.refuseUntil(ctx, s.Socket, 2*time.Second, func() (err error) {
		dir, err = freebsd.MountState(ctx, *a.statePool, s.StateDir)
		return err
	})

	return dir, err
}

// reserveForState adjusts the ZFS reservation of the state dataset every minute until ctx is done, so that the agent
// can save its records even if the pool is full. It does nothing if the state directory is not on a pool.
func (a *agent) reserveForState(ctx context.Context) {
	if a.statePool == nil {
		return
	}

	a.repeat(ctx, time.Minute, "reserve space for the records", func(ctx context.Context) error {
		return freebsd.ReserveForState(ctx, *a.statePool)
	})
}

// refuseUntil calls the given function at each interval until it succeeds or ctx is done. Meanwhile, it listens on the
// agent's socket and answers every request with the last error, so that users see why the jails do not start.
func (a *agent) refuseUntil(ctx context.Context, socket string, interval time.Duration, prepare func() error) error {
	var reason atomic.Value

	attempt := func() (bool, error) {
		err := prepare()
		if text := report.OneLine(err); err != nil && reason.Swap(text) != text {
			a.log.Error("waiting for the pool", "err", text)
		}

		return err == nil, nil
	}

	if done, _ := attempt(); done {
		return nil
	}

	listener, err := listen(ctx, socket, a.log)
	if err != nil {
		return err
	}
	defer listener.Close() //nolint:errcheck // the server may have closed it

	refuse := func(http.ResponseWriter, *http.Request) error {
		return jailapi.Conflict.Errorf("no jail can be managed until the ZFS pool is available: %s", reason.Load())
	}

	server := http.Server{Handler: handler(refuse), ReadHeaderTimeout: jailapi.ResponseTimeout}
	defer server.Close() //nolint:errcheck // the server has nothing to save

	go func() { _ = server.Serve(listener) }() // returns when the server is closed

	return wait.Poll{Interval: interval}.Until(ctx, attempt)
}
