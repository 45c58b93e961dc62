package kubeclient

import (
	"context"
	"errors"
	"hash/fnv"
	"net/http"
	"net/url"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/wait"
)

const (
	// answerTime is the time limit for one request.
	answerTime = 30 * time.Second
	// probeTime is the interval of probes to a server that does not answer. An agent
	// notices at most this late that the server is back.
	probeTime = 3 * time.Second
	// unreadyTime is how long a server may answer that it is not ready. After that it
	// gets requests anyway, because not all of its checks matter to an agent.
	unreadyTime = 30 * time.Second
	// maxAfter limits the time that a server may ask for.
	maxAfter = 10 * time.Minute
)

// An outage lasts until done is closed.
type outage struct {
	done chan struct{}
	down bool // a probe has failed
	left bool // the probes ended before the server was ready
}

// phase returns the offset of a client's probes within probeTime.
func phase(name string) time.Duration {
	if name == "" {
		return 0
	}
	sum := fnv.New32a()
	_, _ = sum.Write([]byte(name))
	return probeTime * time.Duration(sum.Sum32()%1000) / 1000
}

// ready asks whether the server is ready. An answer without a verdict counts as ready.
func (c *Client) ready(ctx context.Context) error {
	asking, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	err := c.Group(schema.GroupVersion{Version: "v1"}).Get().AbsPath("/readyz").MaxRetries(0).Do(asking).Error()
	if noAnswer(err) || serverError(err) {
		return err
	}
	return nil
}

// noAnswer reports whether a request failed without an answer. An unreadable answer is
// an answer.
func noAnswer(err error) bool {
	request, silence := (*url.Error)(nil), silent{}
	return errors.As(err, &request) || errors.As(err, &silence)
}

// silent is the error of a request without an answer.
type silent struct{ error }

func (s silent) Unwrap() error { return s.error }

// serverError reports whether the server has answered that it cannot answer.
func serverError(err error) bool {
	status := apierrors.APIStatus(nil)
	return errors.As(err, &status) && (status.Status().Code >= http.StatusInternalServerError || status.Status().Code == http.StatusTooManyRequests)
}

// RetryAfter returns how long the server asks to wait after an error; 0: it does not.
func RetryAfter(err error) time.Duration {
	seconds, _ := apierrors.SuggestsClientDelay(err)
	return min(time.Duration(seconds)*time.Second, maxAfter)
}

// Sleep waits for d or until ctx ends. For no time it makes no timer: where thousands
// expire at one instant of a synctest, the race detector ends the process
// (golang/go#78156).
func Sleep(ctx context.Context, d time.Duration) {
	if d <= 0 {
		return
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}

// Await waits after a failed request until the server is ready. It reports whether the
// server was down, or false if ctx ends.
//
// One goroutine probes the server, and all others wait for it. Otherwise a large number
// of agents, each retrying all its watches, could keep a starting server from becoming
// ready.
func (c *Client) Await(ctx context.Context) (down bool) {
	c.mu.Lock()
	o := c.outage
	if o == nil {
		o = &outage{done: make(chan struct{})}
		c.outage = o
		go c.watch(ctx, o) // if ctx ends, the next caller starts another
	}
	c.mu.Unlock()
	select {
	case <-o.done:
		if o.left && ctx.Err() == nil {
			return c.Await(ctx) || o.down
		}
		return o.down
	case <-ctx.Done():
		return false
	}
}

// watch probes the server until it is ready.
func (c *Client) watch(ctx context.Context, o *outage) {
	var answers time.Time // first of consecutive answers "not ready"
	var err error
	for {
		Sleep(ctx, max(probeTime-(time.Duration(c.now().UnixNano())-c.phase)%probeTime, RetryAfter(err)))
		err = c.probe(ctx)
		if noAnswer(err) {
			answers = time.Time{}
		} else if err != nil && answers.IsZero() {
			answers = c.now()
		}
		if err == nil || ctx.Err() != nil || !answers.IsZero() && c.now().Sub(answers) >= unreadyTime {
			break
		}
		o.down = true
	}
	o.left = ctx.Err() != nil
	c.mu.Lock()
	c.outage = nil
	c.mu.Unlock()
	close(o.done)
}

// Pause waits after a failed write: until the server is ready if it was down, otherwise
// for the next back-off or the longer time that the server asks for. See Backoff.
func (c *Client) Pause(ctx context.Context, err error, pause *wait.Backoff) {
	if (noAnswer(err) || serverError(err)) && RetryAfter(err) == 0 && c.Await(ctx) {
		return
	}
	Sleep(ctx, max(RetryAfter(err), pause.Step()))
}

// Suspect lists everything again if missing still returns true after a moment. Call it
// if the server does not have an object that is known here: by then the watch should
// have reported the deletion.
func (c *Client) Suspect(missing func() bool) {
	time.AfterFunc(probeTime, func() {
		if missing() {
			c.Relist()
		}
	})
}

// Relist lists everything again, because the known state is not the server's: it was
// restored from a backup. It has no effect until the leading Feed has its new list.
func (c *Client) Relist() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.listing {
		c.listing = c.leading
		close(c.epoch)
		c.epoch = make(chan struct{})
	}
}

// listed records that the leading Feed has a new list.
func (c *Client) listed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.listing = false
}

// Epoch returns a channel that is closed when everything is listed again. What was
// concluded from answers before that may be wrong.
func (c *Client) Epoch() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.epoch
}
