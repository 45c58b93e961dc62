package acme

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/core/drift"
)

// A certificate holds the working state of the goroutine that manages one certificate. If Hosts is empty, the
// certificate is no longer wanted, and the goroutine only cleans up.
type certificate struct {
	*Manager
	Request
	name     string
	pair     *Pair
	state    state
	settings dns01.Settings
	provider dns01.Provider
	removed  bool // the files have been deleted, so the goroutine can end

	retry bool // the user has asked for another attempt; see Request.Revision

	cleanup    drift.BackoffState
	cleanupErr error
}

func cleanupBackoff() drift.Backoff {
	return drift.Backoff{Min: 15 * time.Second, Max: time.Hour}
}

// orderBackoff returns the delays between failed orders. Let's Encrypt allows five failed validations of a name in an
// hour, and eventually pauses a name that keeps failing more than once a day.
func (c *certificate) orderBackoff() drift.Backoff {
	longest := 24 * time.Hour

	// A certificate that lasts only days must not expire during one delay.
	if c.pair != nil && c.Now().Before(c.pair.Leaf.NotAfter) {
		lifetime := c.pair.Leaf.NotAfter.Sub(c.pair.Leaf.NotBefore)
		longest = min(longest, max(time.Hour, lifetime/30))
	}

	return drift.Backoff{Min: time.Minute, Max: longest}
}

// retriesNow reports whether the user's request for another attempt overrides the back-off.
func (c *certificate) retriesNow() bool {
	return c.retry && c.state.LastError != "" && !c.pending(c.state.RetryAfter, maxRetryAfter)
}

const (
	// maxRetryAfter caps the CA's Retry-After. The longest rate limit of Let's Encrypt lasts a week.
	maxRetryAfter = 8 * 24 * time.Hour
	// These intervals say how often to ask the CA for renewal advice. The bounds are from RFC 9773, section 4.3.2.
	minRefresh     = time.Minute
	defaultRefresh = 6 * time.Hour
	maxRefresh     = 24 * time.Hour
)

// pending reports whether the given time is still in the future. It returns false for a time that is further ahead than
// the limit, because such a time must have been saved while the clock was wrong.
func (c *certificate) pending(t time.Time, limit time.Duration) bool {
	left := t.Sub(c.Now())
	return left > 0 && left <= limit
}

func sorted(names []string) []string { return slices.Sorted(slices.Values(names)) }

func (c *certificate) current() bool { return c.fits(c.pair) }

// fits reports whether pair is the certificate that c asks for: it has the requested hosts, and was
// ordered from the configured CA with the current Request.KeyVersion. If another machine does the
// ordering (Request.Passive), only the hosts matter. pair may be nil.
func (c *certificate) fits(pair *Pair) bool {
	return pair != nil && pair.HasHosts(c.Hosts) && (c.Passive || bytes.HasPrefix(pair.PEM, c.header()))
}

// status returns the certificate's current Status. LastError shows err if that is not nil.
// Otherwise it shows why the last order failed, or else why the challenge's TXT records could not
// be removed.
func (c *certificate) status(err error) Status {
	status := Status{Pair: c.pair, Current: c.current()}

	switch {
	case err != nil:
		status.LastError = describe(err, c.settings)
	case c.retriesNow():
		// The last error is about to be outdated, and the user would take it for the result of the new attempt.
	case c.state.LastError != "":
		next := slices.MaxFunc([]time.Time{c.state.Backoff.Until, c.state.RetryAfter}, time.Time.Compare)
		status.LastError = fmt.Sprintf("%s (next attempt at %s)", c.state.LastError, next.UTC().Format(time.RFC3339))
	case c.cleanupErr != nil:
		status.LastError = describe(c.cleanupErr, c.settings)
	}

	return status
}

// reconcile does whatever is due: it orders, renews or deletes the certificate, and removes leftover TXT records. If an
// order fails, the error is saved in the state instead of being returned.
func (c *certificate) reconcile(ctx context.Context) error {
	if err := c.load(); err != nil {
		return err
	}

	if len(c.Hosts) == 0 && len(c.state.Records) == 0 {
		return c.removeIfExpired()
	}

	if err := c.adoptShared(ctx); err != nil {
		return err
	}

	if c.Passive && len(c.state.Records) == 0 {
		c.state.LastError = ""
		return c.save(ctx)
	}

	if err := c.configure(ctx); err != nil {
		return err
	}

	if cleanupBackoff().Ready(c.cleanup, c.Now()) {
		c.removeRecords(ctx)
	}

	switch {
	case len(c.Hosts) == 0, c.Passive:
		// Nothing is ordered here. Only the TXT records had to be removed.
	case c.current() && c.renewalTime(ctx).After(c.Now()):
		// Reset the back-off here and not after a successful order. Otherwise a CA whose new certificates are
		// immediately due for renewal would cause a tight loop of orders.
		c.state.Backoff = drift.BackoffState{}
		c.state.LastError = ""
	case c.retriesNow():
		return c.attempt(ctx)
	case c.orderBackoff().Ready(c.state.Backoff, c.Now()) && !c.pending(c.state.RetryAfter, maxRetryAfter):
		return c.attempt(ctx)
	}

	return c.save(ctx)
}

// configure creates the DNS provider. If the request or the settings have changed, it also resets the delays that
// earlier failures caused, so that a corrected configuration is tried at once.
func (c *certificate) configure(ctx context.Context) error {
	if err := c.openProvider(ctx); err != nil {
		return err
	}

	if order := digest(c.Directory, sorted(c.Hosts)); order != c.state.Order && len(c.Hosts) > 0 {
		c.state.Order = order
		c.state.RetryAfter = time.Time{}
	}

	inputs := digest(c.state.Order, c.Email, c.settings, c.Resolvers, c.PropagationTimeout)
	if inputs != c.state.Inputs {
		c.state.Inputs = inputs
		c.state.Backoff = drift.BackoffState{}
		c.cleanup = drift.BackoffState{}
	}

	return nil
}

func (c *certificate) openProvider(ctx context.Context) (err error) {
	if c.Provider == nil {
		if slices.ContainsFunc(c.Hosts, func(host string) bool { return strings.HasPrefix(host, "*.") }) {
			return errors.New("a wildcard needs DNS-01: set dns-provider and dns-credentials on this node's agent")
		}

		return nil
	}

	c.settings, err = c.Settings(ctx)
	if err == nil {
		c.provider, err = c.Provider(ctx, c.settings)
	}
	if err != nil {
		return fmt.Errorf("DNS provider: %w", err)
	}

	return nil
}

// removeIfExpired deletes the files of a certificate that is no longer wanted. It waits for the expiry, so that a
// recreated Ingress needs no new order.
func (c *certificate) removeIfExpired() error {
	c.state.LastError = ""

	stillValid := c.pair != nil && c.Now().Before(c.pair.Leaf.NotAfter)
	if stillValid || c.pending(c.state.RetryAfter, maxRetryAfter) {
		return nil
	}

	if _, err := c.Files.Remove(c.name + ".pem"); err != nil {
		return err
	}

	if err := stateFormat().Remove(c.Files, c.name+".json"); err != nil {
		return err
	}

	c.removed = true

	return nil
}

// renewalTime returns when the certificate should be renewed. If the CA has suggested a usable window for the renewal,
// the time lies in that window. Otherwise it is the start of the last third of the certificate's lifetime.
func (c *certificate) renewalTime(ctx context.Context) time.Time {
	leaf := c.pair.Leaf
	if serial := leaf.SerialNumber.String(); serial != c.state.Serial {
		c.state.Serial = serial
		c.state.Renewal = renewal{}
		c.state.NextRefresh = time.Time{}
	}

	if !c.pending(c.state.NextRefresh, maxRefresh) && c.Now().Before(leaf.NotAfter) {
		c.refreshAdvice(ctx)
	}

	// Ignore advice that falls in the last sixth of the lifetime, because it would leave too little time for retries.
	lifetime := leaf.NotAfter.Sub(leaf.NotBefore)
	advice := c.state.Renewal
	if advice.advised() && advice.Selected.Before(leaf.NotAfter.Add(-lifetime/6)) {
		return advice.Selected
	}

	return leaf.NotAfter.Add(-lifetime / 3)
}

// refreshAdvice asks the CA when to renew (RFC 9773). If the CA gives no usable answer, the previous advice is kept.
func (c *certificate) refreshAdvice(ctx context.Context) {
	info, err := c.client(new(time.Time)).GetRenewalInfo(ctx, c.pair.Leaf)

	delay := defaultRefresh
	if info.RetryAfter != nil {
		delay = min(max(time.Until(*info.RetryAfter), minRefresh), maxRefresh)
	}
	if ctx.Err() == nil {
		c.state.NextRefresh = c.Now().Add(delay)
	}

	window := info.SuggestedWindow
	usable := err == nil && info.HasWindow() && window.End.After(window.Start)
	known := window.Start.Equal(c.state.Renewal.Start) && window.End.Equal(c.state.Renewal.End)

	if usable && !known {
		c.state.Renewal = renewal{Start: window.Start, End: window.End, Selected: info.SelectedTime}
	}
}

// attempt orders the certificate once, and stores the result. It saves the time of the next allowed
// attempt before it contacts the CA, so that neither a crash loop nor a full disk can use up the
// CA's rate limits.
func (c *certificate) attempt(ctx context.Context) error {
	select {
	case c.orders <- struct{}{}:
		defer func() { <-c.orders }()
	case <-ctx.Done():
		return ctx.Err()
	}

	before := c.state.Backoff
	c.state.Backoff = c.orderBackoff().Started(before, c.Now())

	if err := c.save(ctx); err != nil {
		return err
	}

	pair, err := c.order(ctx)
	if err == nil {
		err = c.write(ctx, c.name+".pem", pair.PEM)
	}

	if err == nil {
		c.pair = pair
		c.state.LastError = ""
		c.state.RetryAfter = time.Time{}
		c.Log.Info("certificate issued", "name", c.name, "hosts", c.Hosts, "expires", pair.Leaf.NotAfter)
	} else if ctx.Err() == nil {
		c.state.LastError = describe(err, c.settings)
		c.state.Backoff = c.orderBackoff().Started(before, c.Now())
	}

	// Save the outcome before removing the TXT records, because the DNS provider may be slow.
	outcomeErr := c.save(ctx)
	c.removeRecords(ctx)
	cleanupErr := c.save(ctx)

	if outcomeErr != nil {
		return outcomeErr
	}

	return cleanupErr
}

// removeRecords asks the DNS provider to remove the TXT records that earlier DNS-01 challenges have added. Records that
// cannot be removed remain in the state for a retry. When ctx is done, the removal continues for a short grace period.
func (c *certificate) removeRecords(ctx context.Context) {
	const grace = 5 * time.Second

	if c.provider == nil { // keep the records until a provider is configured again
		return
	}

	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), providerTimeout)
	defer cancel()

	stop := context.AfterFunc(ctx, func() { time.AfterFunc(grace, cancel) })
	defer stop()

	c.cleanupErr = nil
	c.state.Records = slices.DeleteFunc(c.state.Records, func(r dns01.Record) bool {
		err := c.provider.Remove(limited, r)
		if err != nil && c.cleanupErr == nil {
			c.cleanupErr = fmt.Errorf("remove TXT record %s: %w", r.Name, err)
			c.cleanup = cleanupBackoff().Started(c.cleanup, c.Now())
		}

		return err == nil
	})
}
