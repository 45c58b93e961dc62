package kubeclient

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
)

// Backoff returns the backoff for WaitRetry.
func Backoff() wait.Backoff {
	return wait.Backoff{Duration: time.Second, Factor: 2, Jitter: 0.5, Steps: 10, Cap: time.Minute}
}

// Do sends a request once, for at most 30 s, and returns the body of the answer. Its error
// says which right is missing. verb, resource and which are for messages: "patch",
// "nodeconfigs/status", "of motd".
func (c *Client) Do(ctx context.Context, request *rest.Request, verb, resource, which string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(klog.NewContext(ctx, klog.New(logr.Discard().GetSink())), requestTimeout)
	defer cancel()
	result := request.MaxRetries(0).Do(ctx) // the caller backs off
	err := result.Error()
	if err == nil {
		return result.Raw()
	}
	explained := fmt.Errorf("%s %s %s: %w", verb, resource, which, StripURL(err))
	if apierrors.IsForbidden(err) && strings.Contains(err.Error(), fmt.Sprintf("cannot %s resource", verb)) {
		explained = fmt.Errorf("%w: give the %s's ServiceAccount %s on %s, as deploy/kubernetes does", explained, c.who, verb, resource)
	}
	return nil, explained
}

// Outcome is the result of a write, for metrics.
type Outcome string

// Outcomes of a write. Withheld writes were not attempted.
const (
	Written  Outcome = "done"
	Failed   Outcome = "failed"
	Withheld Outcome = "withheld"
)

// OutcomeOf returns the Outcome of a write that returned err.
func OutcomeOf(err error) Outcome {
	if err != nil {
		return Failed
	}
	return Written
}
