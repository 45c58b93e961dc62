package kubeclient

import (
	"context"
	"errors"
	"net/http"
	"os"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// hangingServer accepts requests and never responds.
type hangingServer struct{ requests int }

func (s *hangingServer) RoundTrip(*http.Request) (*http.Response, error) {
	s.requests++
	return nil, os.ErrDeadlineExceeded
}

// The first request without a response makes the agent unready.
func TestWatch_reportsTimeout(t *testing.T) {
	for _, tt := range []struct {
		name    string
		request func(ctx context.Context, f watcher) error
	}{
		{"list", func(ctx context.Context, f watcher) error {
			_, err := f.listWatch(ctx).ListWithContextFunc(ctx, metav1.ListOptions{})
			return err
		}},
		{"watch", func(ctx context.Context, f watcher) error {
			_, err := f.listWatch(ctx).WatchFuncWithContext(ctx, metav1.ListOptions{})
			return err
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			server := new(hangingServer)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			var results []error
			f := watcher{client: clientOf(t, server, options("n1", nil)), Watch: Watch{Group: v1alpha1.GroupVersion, Resource: "nodeconfigs", OnResult: func(err error) {
				results = append(results, err)
				stop() // it would retry otherwise
			}}}
			if tt.request(ctx, f) == nil {
				t.Error("no error")
			}
			if len(results) != 1 || results[0] == nil || server.requests != 1 {
				t.Errorf("heard %v after %d requests, want one error after one", errors.Join(results...), server.requests)
			}
		})
	}
}
