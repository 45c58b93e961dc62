package kubeclient

import (
	"context"
	"errors"
	"hash/fnv"
	"net/http"
	"net/url"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	k8swait "k8s.io/apimachinery/pkg/util/wait"

	"github.com/tlspu/keel/core/wait"
)

const (
	// requestTimeout bounds a single request.
	requestTimeout = 30 * time.Second
	// probeInterval is how often an unreachable server is probed.
	probeInterval = 3 * time.Second
	// unreadyTimeout is how long to wait for a server that responds but fails /readyz. After that, the client uses the
	// server anyway, because not all readiness checks matter to an agent.
	unreadyTimeout = 30 * time.Second
	// maxRetryAfter caps the delay that a server can request.
	maxRetryAfter = 10 * time.Minute
)

// An outage is a period in which callers of WaitReady wait for the server. It ends when its done channel is closed.
type outage struct {
	done      chan struct{}
	down      bool // a probe has failed
	cancelled bool // probing was cancelled before the server became ready
}

// phase returns the offset within probeInterval at which the named client probes an unreachable API server.
func phase(name string) time.Duration {
	if name == "" {
		return 0
	}

	sum := fnv.New32a()
	_, _ = sum.Write([]byte(name))
	return probeInterval * time.Duration(sum.Sum32()%1000) / 1000
}

// ready probes the API server's /readyz endpoint. A 4xx response such as 403 counts as ready.
func (c *Client) ready(ctx context.Context) error {
	reqCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	err := c.groups[corev1.SchemeGroupVersion].Get().AbsPath("/readyz").MaxRetries(0).Do(reqCtx).Error()
	if isUnreachable(err) || serverError(err) {
		return err
	}

	return nil
}

// isUnreachable reports whether a request failed without any HTTP response.
func isUnreachable(err error) bool {
	return errors.As(err, new(*url.Error)) || errors.As(err, new(unreachableError))
}

// unreachableError marks a request that got no response.
type unreachableError struct{ error }

func (e unreachableError) Unwrap() error { return e.error }

// serverError reports whether err is a 5xx or 429 response.
func serverError(err error) bool {
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		return false
	}

	code := status.Status().Code
	return code >= http.StatusInternalServerError || code == http.StatusTooManyRequests
}

// RetryAfter returns the delay that the server requested in its error response, up to maxRetryAfter. It returns 0 if
// the server requested none.
func RetryAfter(err error) time.Duration {
	seconds, _ := apierrors.SuggestsClientDelay(err)
	return min(time.Duration(seconds)*time.Second, maxRetryAfter)
}

// WaitReady blocks until the server is ready, and reports whether the server was down. It returns false if ctx is
// cancelled.
//
// All callers share one goroutine that probes the server. If every watch of every agent retried on its own, the load
// could keep a starting server from becoming ready.
func (c *Client) WaitReady(ctx context.Context) (down bool) {
	c.mu.Lock()
	o := c.outage
	if o == nil {
		o = &outage{done: make(chan struct{})}
		c.outage = o
		go c.probeUntilReady(ctx, o) // if ctx is cancelled, the next caller takes over
	}
	c.mu.Unlock()

	select {
	case <-o.done:
		if o.cancelled && ctx.Err() == nil {
			return c.WaitReady(ctx) || o.down
		}
		return o.down
	case <-ctx.Done():
		return false
	}
}

// probeUntilReady probes the API server repeatedly, and then ends the outage. It stops when the server is ready, when
// the server has answered "not ready" for unreadyTimeout, or when ctx is cancelled.
func (c *Client) probeUntilReady(ctx context.Context, o *outage) {
	var unreadySince time.Time
	var err error
	for {
		untilNextProbe := probeInterval - (time.Duration(c.now().UnixNano())-c.phase)%probeInterval
		_ = wait.Sleep(ctx, max(untilNextProbe, RetryAfter(err))) // the probe fails if ctx is done

		err = c.probe(ctx)
		if isUnreachable(err) {
			unreadySince = time.Time{}
		} else if err != nil && unreadySince.IsZero() {
			unreadySince = c.now()
		}

		unreadyTooLong := !unreadySince.IsZero() && c.now().Sub(unreadySince) >= unreadyTimeout
		if err == nil || ctx.Err() != nil || unreadyTooLong {
			break
		}

		o.down = true
	}

	o.cancelled = ctx.Err() != nil

	c.mu.Lock()
	c.outage = nil
	c.mu.Unlock()

	close(o.done)
}

// WaitRetry blocks until a write that failed with err should be retried. After an outage, that is as soon as the server
// is back. Otherwise it waits for the next step of the backoff or for Retry-After, whichever is longer.
func (c *Client) WaitRetry(ctx context.Context, err error, backoff *k8swait.Backoff) {
	isOutage := isUnreachable(err) || serverError(err)
	if isOutage && RetryAfter(err) == 0 && c.WaitReady(ctx) {
		return
	}

	_ = wait.Sleep(ctx, max(RetryAfter(err), backoff.Step())) // the caller checks ctx
}

// RelistIf calls Relist after a grace period, if the given function then still reports stale data. It does not block.
// Use it when the server returns 404 for a cached object: the watch should deliver the deletion soon, and is out of
// date if it does not.
func (c *Client) RelistIf(stale func() bool) {
	time.AfterFunc(probeInterval, func() {
		if stale() {
			c.Relist()
		}
	})
}

// Relist makes all watches fetch their objects again, for example after etcd was restored from a
// backup. If a Watch is marked as primary, further calls do nothing until that Watch has fetched
// its objects.
func (c *Client) Relist() {
	c.mu.Lock()
	defer c.mu.Unlock()

	if !c.listing {
		c.listing = c.hasPrimary
		close(c.epoch)
		c.epoch = make(chan struct{})
	}
}

// listed marks the current Relist as finished, so that Relist can be called again.
func (c *Client) listed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.listing = false
}

// Epoch returns a channel that is closed when Relist next restarts all watches, for example after
// etcd was restored. The caller must then discard whatever it has cached from the API server.
func (c *Client) Epoch() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.epoch
}
