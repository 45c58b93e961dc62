package kubeclient

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/kubetest"
)

// Alternating list and watch denials are logged once.
func TestWatch_stableForbiddenError(t *testing.T) {
	f := watcher{client: &Client{}, Watch: Watch{Resource: "secrets", Namespace: "default", Name: "db"}}
	want := `give the agent's ServiceAccount get, list and watch on secrets default/db: secrets "db" is forbidden: User "keel" cannot read resource "secrets"`
	for _, verb := range []string{"list", "watch"} {
		err := f.explain(apierrors.NewForbidden(schema.GroupResource{Resource: "secrets"}, "db", fmt.Errorf(`User "keel" cannot %s resource "secrets"`, verb)))
		if err.Error() != want || !apierrors.IsForbidden(err) {
			t.Errorf("%s: %v, want %s", verb, err, want)
		}
	}
}

// Every request to an unreachable API server gives the same text, so it is logged once.
func TestWatch_stableConnectionError(t *testing.T) {
	f := watcher{client: &Client{}, Watch: Watch{Resource: "secrets", Namespace: "default", Name: "db"}}
	refused := errors.New("dial tcp 127.0.0.1:6443: connect: connection refused")
	for err, want := range map[error]string{
		&url.Error{Op: "Get", URL: "https://127.0.0.1:6443/x?timeoutSeconds=306", Err: refused}:                    "read secrets default/db: dial tcp 127.0.0.1:6443: connect: connection refused",
		&url.Error{Op: "Get", URL: "https://127.0.0.1:6443/x?timeoutSeconds=451", Err: refused}:                    "read secrets default/db: dial tcp 127.0.0.1:6443: connect: connection refused",
		&url.Error{Op: "Get", URL: "https://127.0.0.1:6443/x", Err: x509.UnknownAuthorityError{}}:                  "not signed by the agent's configured CA",
		&url.Error{Op: "Get", URL: "https://user:hunter2@127.0.0.1:6443/x?password=hunter2", Err: errors.New("x")}: "read secrets default/db: x",
	} {
		if got := f.explain(err).Error(); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%v: %s, want %s", err, got, want)
		}
	}
}

// Errors of the same class are logged once.
func TestLogChange_logsRepetitionsOnce(t *testing.T) {
	nodes := schema.GroupResource{Resource: "nodes"}
	list := &ForbiddenError{Text: "grant the permission", Err: apierrors.NewForbidden(nodes, "n1", errors.New("cannot list"))}
	watch := &ForbiddenError{Text: "grant the permission", Err: apierrors.NewForbidden(nodes, "n1", errors.New("cannot watch"))}
	reset, refused := errors.New("read nodes n1: connection reset by peer"), errors.New("read nodes n1: connection refused")
	var log strings.Builder
	logger := slog.New(slog.NewTextHandler(&log, nil))
	var before error
	for _, err := range []error{nil, list, watch, list, reset, refused, apierrors.NewUnauthorized("no"), nil, nil} {
		LogChange(logger, "nodes n1", before, err)
		before = err
	}
	var got []string
	for line := range strings.Lines(log.String()) {
		_, line, _ = strings.Cut(line, "msg=")
		got = append(got, strings.TrimSpace(line))
	}
	want := []string{
		`"failed to read from the API server" resource="nodes n1" err="grant the permission"`,
		`"failed to read from the API server" resource="nodes n1" err="read nodes n1: connection reset by peer"`,
		`"failed to read from the API server" resource="nodes n1" err=no`,
		`"API server reads recovered" resource="nodes n1"`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("log (-want +got):\n%s", diff)
	}
}

// A stopped watch drops its error. On shutdown the error is kept, to explain unsent
// writes.
func TestStartWatch_forgetsTheErrorWhenStopped(t *testing.T) {
	for _, stopped := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			api := kubetest.NewFake(kubetest.InOrder(kubetest.ErrorResponse(403, "Forbidden", "no", "")))
			c := clientOf(t, api, options("", nil))
			ctx, end := context.WithCancel(t.Context())
			defer end()
			stop := c.StartWatch(ctx, Watch{Group: v1alpha1.GroupVersion, Resource: "nodestates", Name: "a", Example: &v1alpha1.NodeState{}, Store: &ObjectStore[v1alpha1.NodeState]{}})
			synctest.Wait()
			if c.LastError("nodestates a") == nil {
				t.Error("no error")
			}
			if !stopped {
				stop = end
			}
			stop()
			c.Wait()
			if err := c.Err(); (err == nil) != stopped {
				t.Errorf("stopped %v: %v", stopped, err)
			}
		})
	}
}

// Relists are coalesced until the primary watch has its list.
func TestRelist_waitsForThePrimaryWatch(t *testing.T) {
	for _, leading := range []bool{false, true} {
		c := clientOf(t, nil, options("", nil))
		c.hasPrimary = leading
		closed := func(epoch <-chan struct{}) bool {
			select {
			case <-epoch:
				return true
			default:
				return false
			}
		}
		first := c.Epoch()
		c.Relist()
		second := c.Epoch()
		c.Relist()
		if !closed(first) || closed(second) == leading {
			t.Errorf("leading %v: listed again %v, and once more %v", leading, closed(first), closed(second))
		}
		c.listed()
		third := c.Epoch()
		if c.Relist(); !closed(third) {
			t.Errorf("leading %v: not listed again after the list", leading)
		}
	}
}
