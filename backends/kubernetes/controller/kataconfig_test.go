package controller

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/plugin"
)

// TestKataConfigs_finalizer has what a deleted KataConfig may meet between two looks at the
// API server. Its finalizer stays while a Node has the file, for 10 minutes.
func TestKataConfigs_finalizer(t *testing.T) {
	now := noon
	client, err := kubeclient.New(&rest.Config{}, "", kubeclient.Options{Scheme: scheme()})
	if err != nil {
		t.Fatal(err)
	}
	s := (&controller{env: plugin.Env{Now: func() time.Time { return now }}, metrics: newMetrics(""), times: times{agent: 10 * time.Minute}}).newSite(client, nil)
	ended, end := context.WithCancel(t.Context())
	end() // the test plays the API server
	k := newKataConfigs(ended, s, kubeclient.NewEventRecorder(client, corev1.EventSource{}, nil))
	s.nodes["a"] = &node{marks: marks{ref: "{}", owner: "KataConfig kata"}}
	deleted := func(uid types.UID, finalizers ...string) *v1alpha1.KataConfig {
		return &v1alpha1.KataConfig{ObjectMeta: metav1.ObjectMeta{Name: "kata", UID: uid, Finalizers: finalizers, DeletionTimestamp: &metav1.Time{Time: now}}}
	}
	for _, tt := range []struct {
		name  string
		after time.Duration
		now   *v1alpha1.KataConfig
		held  bool
	}{
		{"deleted since the last refresh", 0, deleted("1", finalizer), true},
		{"the agents have time", 9 * time.Minute, deleted("1", finalizer), true},
		{"they had it", time.Minute, deleted("1", finalizer), false},
		{"created and deleted again", time.Minute, deleted("2", finalizer), true},
		{"only another finalizer is left, and the server accepts no new one", 0, deleted("2", "x/y"), false},
	} {
		now = now.Add(tt.after)
		if err := k.table.Replace([]any{tt.now}, ""); err != nil {
			t.Fatal(err)
		}
		if got := k.target("kata").(*kataTarget).held; got != tt.held {
			t.Errorf("%s: held: %t", tt.name, got)
		}
	}
}
