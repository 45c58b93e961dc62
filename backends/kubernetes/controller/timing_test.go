package controller

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestProgressTracker(t *testing.T) {
	for _, tt := range []struct {
		name string
		node nodeInfo
		hash string
		want time.Duration
	}{
		{name: "heartbeat", node: nodeInfo{resourceVersion: "2"}, want: time.Hour},
		{name: "became ready", node: nodeInfo{ready: true}},
		{name: "agent progressed", node: nodeInfo{kataAnnotations: kataAnnotations{applied: "1"}}},
		{name: "new content", hash: "2"},
	} {
		tracker := progressTracker{}
		tracker.idleTime(&nodeInfo{}, "", noon)
		if got := tracker.idleTime(&tt.node, tt.hash, noon.Add(time.Hour)); got != tt.want {
			t.Errorf("%s: idle for %s, want %s", tt.name, got, tt.want)
		}
	}
}

func TestStatusThrottle(t *testing.T) {
	for _, tt := range []struct {
		name  string
		nodes int
		next  metav1.ObjectMeta
		want  time.Duration
	}{
		{name: "small cluster", nodes: 2},
		{name: "large cluster", nodes: 5000, want: 7 * time.Second},
		{name: "new generation", nodes: 5000, next: metav1.ObjectMeta{Generation: 2}},
		{name: "recreated", nodes: 5000, next: metav1.ObjectMeta{UID: "2"}},
	} {
		throttle := newStatusThrottle(&v1alpha1.NodeConfig{}, tt.nodes, noon)
		if got := throttle.remaining(&v1alpha1.NodeConfig{ObjectMeta: tt.next}, noon.Add(3*time.Second)); got != tt.want {
			t.Errorf("%s: wait %s, want %s", tt.name, got, tt.want)
		}
	}
}
