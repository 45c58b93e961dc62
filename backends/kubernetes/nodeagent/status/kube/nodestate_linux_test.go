package kube

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/await"
)

func TestStore_node(t *testing.T) {
	s := server(t)
	deploy(t, s)
	for _, name := range []string{"motd", "sshd", "issue"} {
		config(t, s, name)
	}
	const path = nodeStates + "/state-1.example"
	s.Node(t, node("state-1.example"))
	access := s.WithToken(s.NodeToken(t, "keel-system", "keel-node-agent", "state-1.example"))
	began := time.Now()
	a, stop := agentOn(t, s, access, "state-1.example", ModeNode)
	await.Until(t, "it is synced", a.synced)
	a.send(t, "motd", statusOf("first", 1))
	a.enqueue(t, "sshd", statusOf("first", 1))
	a.enqueue(t, "issue", statusOf("first", 1))
	a.send(t, "motd", statusOf("second", 1))
	got := stateOf(t, s, "state-1.example")
	if len(got.Status.Configs) != 3 || got.Status.Configs["motd"].Message != "second" || len(got.OwnerReferences) != 1 ||
		got.OwnerReferences[0].UID != a.watch.NodeUID() || got.OwnerReferences[0].Kind != "Node" {
		t.Errorf("NodeState %+v", got)
	}
	await.Until(t, "the audit log has it", func() bool { return len(a.writes(t, s, began)) >= 3 })
	writes := a.writes(t, s, began)
	if writes[0] != "create nodestates state-1.example 201" || len(writes) > 5 {
		t.Errorf("wrote:\n%s", strings.Join(writes, "\n"))
	}
	for _, w := range writes[1:] {
		if w != "patch nodestates/status state-1.example 200" {
			t.Errorf("wrote %s", w)
		}
	}

	// Simulate garbage collection.
	do(t, s, http.MethodDelete, path, nil)
	await.Until(t, "it is recreated with all entries", func() bool {
		got = stateOf(t, s, "state-1.example")
		return got != nil && len(got.Status.Configs) == 3
	})
	// A removed entry is restored by the next run.
	do(t, s, http.MethodPatch, path+"/status", body{"status": body{"configs": body{"issue": nil}}})
	await.Until(t, "the watch shows it", func() bool { _, ok := a.Current("issue"); return !ok })

	// A NodeConfig is deleted while no agent runs.
	stop()
	do(t, s, http.MethodDelete, nodeConfigs+"/sshd", nil)
	a, _ = agentOn(t, s, access, "state-1.example", ModeNode)
	await.Until(t, "it is synced", func() bool { _, _, synced := a.watch.Drain(); return synced && a.synced() })
	a.wakeups.Notify()
	await.Until(t, "its entry is removed", func() bool {
		got = stateOf(t, s, "state-1.example")
		return len(got.Status.Configs) == 1 && got.Status.Configs["motd"].Message == "second"
	})
	if st, ok := a.Current("motd"); !ok || st.Message != "second" {
		t.Errorf("before %+v", st)
	}

	// The Node is replaced.
	before := a.watch.NodeUID()
	do(t, s, http.MethodDelete, "/api/v1/nodes/state-1.example", nil)
	s.Node(t, node("state-1.example"))
	await.Until(t, "the new Node", func() bool { return a.watch.NodeUID() != before && a.watch.NodeUID() != "" })
	if st, ok := a.Current("motd"); ok {
		t.Errorf("the new Node has a status of the old one: %+v", st)
	}
	began = time.Now()
	a.send(t, "issue", statusOf("third", 1))
	await.Until(t, "the new Node owns the NodeState", func() bool {
		got = stateOf(t, s, "state-1.example")
		return got.OwnerReferences[0].UID == a.watch.NodeUID()
	})
	if len(got.Status.Configs) != 1 || got.Status.Configs["issue"].Message != "third" {
		t.Errorf("NodeState %+v", got)
	}
	a.wrote(t, s, began, "patch nodestates/status state-1.example 200", "patch nodestates state-1.example 200")
	const deleted = "level=WARN msg=\"Node not found; using cached facts\" node=state-1.example\n"
	if log := strings.ReplaceAll(a.log.Drain(), deleted, ""); log != "" { // the watch may show only the new Node
		t.Errorf("log:\n%s", log)
	}
}

// Without anything to report it sends no requests.
func TestStore_idle(t *testing.T) {
	s := server(t)
	deploy(t, s)
	config(t, s, "rest")
	for _, mode := range []Mode{ModeMap, ModeNode} {
		started := time.Now()
		a := deployedAgent(t, s, "rest-"+string(mode), mode)
		await.Until(t, "the watches", func() bool {
			watched := map[string]bool{}
			for _, r := range s.Requests(t, started) {
				if r.UserAgent == a.name && r.Verb == "watch" {
					watched[r.Resource] = true
				}
			}
			return watched["nodes"] && watched["nodeconfigs"]
		})
		a.send(t, "rest", statusOf("m", 1))
		await.Until(t, "the watch shows it", func() bool {
			k, _ := a.watch.Metadata("rest")
			return mode == ModeNode || k.Status != nil
		})
		began := time.Now()
		a.send(t, "rest", statusOf("m2", 1))
		a.wakeups.Notify()
		rest := time.NewTimer(2 * time.Second)
		<-rest.C
		var got []string
		for _, r := range s.Requests(t, began) {
			if r.UserAgent == a.name {
				got = append(got, r.Verb+" "+r.Resource)
			}
		}
		if len(got) != 1 {
			t.Errorf("%s: requests %v", mode, got)
		}
	}
}
