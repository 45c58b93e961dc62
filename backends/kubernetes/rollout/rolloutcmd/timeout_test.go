package rolloutcmd

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/report"
)

// unreachableCluster has a NodeConfig with a rollout, and one node that never reports.
type unreachableCluster struct{ client.Client }

func (unreachableCluster) Get(_ context.Context, _ client.ObjectKey, into client.Object, _ ...client.GetOption) error {
	if nc, ok := into.(*v1alpha1.NodeConfig); ok {
		nc.Generation = 2
		nc.Spec.Rollout = &v1alpha1.Rollout{}
	}

	return nil
}

func (unreachableCluster) List(_ context.Context, into client.ObjectList, _ ...client.ListOption) error {
	if nodes, ok := into.(*corev1.NodeList); ok {
		nodes.Items = make([]corev1.Node, 1)
		nodes.Items[0].Name = "node-1"
	}

	return nil
}

func TestTimeout_zeroMeansNoLimit(t *testing.T) {
	s := &session{Client: unreachableCluster{}, kind: nodeConfigKind(), name: "kubelet", now: time.Now, stderr: io.Discard, warned: map[string]bool{}}

	commands := map[string]func(context.Context, io.Writer, time.Duration) error{
		"status": func(ctx context.Context, out io.Writer, timeout time.Duration) error {
			return s.status(ctx, out, &statusSettings{Watch: true, Timeout: timeout})
		},
		"plan": func(ctx context.Context, out io.Writer, timeout time.Duration) error {
			return s.plan(ctx, out, &planSettings{Output: "text", Timeout: timeout})
		},
	}

	for name, run := range commands {
		synctest.Test(t, func(t *testing.T) {
			var out strings.Builder
			start := time.Now()

			err := run(t.Context(), &out, time.Minute)
			exit, ok := errors.AsType[*report.ExitError](err)
			if !ok || exit.Code != report.ExitIncomplete || time.Since(start) != time.Minute {
				t.Errorf("%s --timeout 1m: %v after %s", name, err, time.Since(start))
			}

			if strings.Count(out.String(), "generation 2") != 1 {
				t.Errorf("%s printed %q", name, &out)
			}

			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Hour, cancel)

			if err := run(ctx, io.Discard, 0); !errors.Is(err, context.Canceled) {
				t.Errorf("%s --timeout 0 ended by itself: %v", name, err)
			}
		})
	}
}
