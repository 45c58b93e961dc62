package controller

import (
	"maps"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const (
	pollInterval  = 30 * time.Second
	retryInterval = 500 * time.Millisecond
	agentTimeout  = 10 * time.Minute
)

// Timing holds the reconcilers' clock and deadlines.
type Timing struct {
	Now func() time.Time
	// PollInterval is how often the reconcilers read the state that they do not watch: sources and workload clusters.
	// Sources are polled because that needs only the get permission.
	PollInterval time.Duration
	// AgentTimeout is how long a kata agent may take to write, restart or tear down.
	AgentTimeout time.Duration
}

// statusThrottle limits how often an object's status is recomputed, so that a burst of
// results from thousands of nodes does not cause a write for each.
type statusThrottle struct {
	uid        types.UID
	generation int64
	until      time.Time
}

// newStatusThrottle returns a throttle for obj whose waiting time starts now. The more nodes the cluster has, the
// longer the wait.
func newStatusThrottle(obj client.Object, nodes int, now time.Time) statusThrottle {
	const (
		perNode     = 50 * time.Millisecond
		maxInterval = 10 * time.Second
	)

	interval := min(time.Duration(nodes)*perNode, maxInterval)
	return statusThrottle{uid: obj.GetUID(), generation: obj.GetGeneration(), until: now.Add(interval)}
}

// remaining returns how long to wait before the status of obj may be recomputed. It returns 0 for a recreated object or
// a new generation.
func (t statusThrottle) remaining(obj client.Object, now time.Time) time.Duration {
	if t.uid != obj.GetUID() || t.generation != obj.GetGeneration() {
		return 0
	}
	return max(t.until.Sub(now), 0)
}

// progressTracker records when each Node's delivery last advanced. It lives in memory, so a
// new leader gives the agents the full timeout again.
type progressTracker map[string]progress

type progress struct {
	annotations kataAnnotations
	ready       bool
	contentHash string
	since       time.Time
}

// idleTime returns how long the Node's delivery has made no progress. Any change to the Node's kata annotations, to its
// readiness or to the content's hash restarts the timer.
func (t progressTracker) idleTime(n *nodeInfo, contentHash string, now time.Time) time.Duration {
	p, ok := t[n.name]
	progressed := p.annotations != n.kataAnnotations || p.ready != n.ready || p.contentHash != contentHash
	if !ok || progressed {
		p = progress{annotations: n.kataAnnotations, ready: n.ready, contentHash: contentHash, since: now}
		t[n.name] = p
	}

	return now.Sub(p.since)
}

// prune forgets deleted Nodes.
func (t progressTracker) prune(nodes map[string]*nodeInfo) {
	maps.DeleteFunc(t, func(name string, _ progress) bool { return nodes[name] == nil })
}
