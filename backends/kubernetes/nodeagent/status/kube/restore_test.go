package kube

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/test/support/kubetest"
)

// watcher is a running Cache with the options for a Store that uses it.
type watcher struct {
	*kubesource.Cache
	options Options
}

func startWatcher(t *testing.T, client *kubeclient.Client, node string, log *kubetest.Log) *watcher {
	c := kubesource.NewCache(kubesource.Options{Client: client, Node: node, Log: log.Logger()})
	c.Start(t.Context())
	t.Cleanup(c.Wait)
	return &watcher{c, Options{Client: client, Node: node, Log: log.Logger(), Cache: c, OnWrite: func(kubeclient.Outcome) {}}}
}

// store runs a Store until the test ends.
func (w *watcher) store(t *testing.T, mode Mode) *Store {
	w.options.Mode = mode
	st := NewStore(w.options)
	kubetest.Run(t, st.Run)
	return st
}

// If a response shows that the server has returned to an earlier state, everything is
// listed again, once, even if no watch reports it.
func TestCluster_seesThatTheServerWentBack(t *testing.T) {
	tests := []struct {
		name  string
		mode  Mode
		kept  bool // the NodeState survives the restore
		do    func(s *fakeServer, st *Store)
		limit time.Duration // until everything is known
	}{
		{"a status of a NodeConfig that is not there", ModeMap, false, func(_ *fakeServer, r *Store) {
			r.Enqueue("undone", "uid-undone", statusOf("m", 1))
		}, probeInterval + time.Second},
		{"status writes return older versions", ModeMap, false, func(_ *fakeServer, r *Store) {
			for i := range 20 {
				r.Enqueue(fmt.Sprint("both-", i), types.UID(fmt.Sprint("uid-both-", i)), statusOf("m", 1))
			}
		}, time.Second},
		{"a NodeState that is not there", ModeNode, false, func(_ *fakeServer, r *Store) {
			r.Enqueue("both-1", "uid-both-1", statusOf("m", 1))
		}, probeInterval + time.Second},
		{"a NodeState of an older version", ModeNode, true, func(_ *fakeServer, r *Store) {
			r.Enqueue("both-1", "uid-both-1", statusOf("m", 1))
		}, time.Second},
		{"an event of an older version", ModeMap, false, func(s *fakeServer, _ *Store) {
			s.show(fakeConfigs, watch.Modified, body{"apiVersion": fakeKinds[fakeConfigs][0], "kind": fakeKinds[fakeConfigs][1],
				"metadata": body{"name": "both-1", "uid": "uid-both-1", "resourceVersion": "20"}})
		}, time.Second},
		{"a list of an older version", ModeMap, false, func(s *fakeServer, _ *Store) {
			s.show(fakeConfigs, watch.Error, body{"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "Expired", "code": 410})
		}, 15 * time.Second}, // with the reflector's backoff
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log kubetest.Log
				s := newFakeServer()
				s.put(fakeSpaces, "kube-system", nil, true)
				s.put(fakeNodes, "n1", nil, true)
				s.put(fakeConfigs, "undone", fakeConfig("x"), true)
				for i := range 20 {
					s.put(fakeConfigs, fmt.Sprint("both-", i), fakeConfig("x"), true)
				}
				c := s.join(t, "n1", &log)
				r := c.store(t, tt.mode)
				<-time.After(time.Second)
				r.Enqueue("both-0", "uid-both-0", statusOf("before", 1))
				<-time.After(time.Minute)
				if _, ok := c.Metadata("undone"); !ok || r.Err() != nil {
					t.Fatalf("undone is not known, %v", r.Err())
				}

				s.restore()
				s.put(fakeSpaces, "kube-system", nil, true)
				s.put(fakeNodes, "n1", body{"status": body{"nodeInfo": body{"kubeletVersion": "old"}}}, true)
				s.put(fakeConfigs, "new", fakeConfig("x"), true)
				for i := range 20 {
					s.put(fakeConfigs, fmt.Sprint("both-", i), fakeConfig("x"), true)
				}
				if tt.kept {
					s.put(fakeStates, "n1", body{"metadata": body{"ownerReferences": []body{{"kind": "Node", "uid": "uid-n1"}}}}, true)
				}
				<-time.After(time.Minute)
				if _, ok := c.Metadata("undone"); !ok {
					t.Fatal("it is known already; what is tested?")
				}
				s.requests()
				tt.do(s, r)
				<-time.After(tt.limit)
				synctest.Wait()
				_, undone := c.Metadata("undone")
				_, added := c.Metadata("new")
				if undone || !added {
					t.Errorf("after %s what was undone is known: %v, and what is new: %v", tt.limit, undone, added)
				}
				lists := 0
				for _, q := range s.requests() {
					if q.path == fakeConfigs && (q.verb == "stream" || q.verb == "list") {
						lists++
					}
				}
				if lists < 1 || lists > 2 {
					t.Errorf("NodeConfigs were listed %d times", lists)
				}
				var f facts.Facts
				if err := c.SetFacts(&f); err != nil || f.Node.KubeletVersion != "old" {
					t.Errorf("the Node was not listed again: %v", err)
				}
				<-time.After(time.Minute)
				if err := r.Flush(t.Context()); err != nil {
					t.Error(err)
				}
				if t.Failed() {
					t.Log(log.Drain())
				}
			})
		})
	}
}
