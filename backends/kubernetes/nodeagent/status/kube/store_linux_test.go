package kube

import (
	"fmt"
	"math"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/await"
)

func TestStore_map(t *testing.T) {
	s := server(t)
	deploy(t, s)
	config(t, s, "motd")
	first, second := deployedAgent(t, s, "map-1.example", ModeMap), deployedAgent(t, s, "map-2", ModeMap)
	began := time.Now()
	first.send(t, "motd", statusOf("first", 1))
	second.send(t, "motd", statusOf("second", 1))
	first.send(t, "motd", statusOf("", 1))
	got := configOf(t, s, "motd").Status
	if got.ObservedGeneration != 1 || len(got.Nodes) != 2 || got.Nodes["map-1.example"].Message != "" || got.Nodes["map-2"].Message != "second" ||
		!got.Nodes["map-2"].LastRunTime.Time.Equal(statusOf("", 1).LastRunTime.Time) {
		t.Errorf("status %+v", got)
	}
	first.wrote(t, s, began, "patch nodeconfigs/status motd 200", "patch nodeconfigs/status motd 200")
	await.Until(t, "the watch shows it", func() bool {
		k, _ := first.watch.Metadata("motd")
		st, ok := first.Current("motd")
		return k.Status != nil && *k.Status == got.Nodes["map-1.example"] && ok && st == *k.Status
	})

	// The first agent's cache is old when the second has seen the next generation.
	await.Until(t, "what the first agent knows", func() bool { k, _ := first.watch.Metadata("motd"); return k.Observed == 1 })
	do(t, s, http.MethodPatch, nodeConfigs+"/motd", body{"spec": body{"suspend": true}})
	do(t, s, http.MethodPatch, nodeConfigs+"/motd", body{"spec": body{"suspend": false}})
	await.Until(t, "generation 3", func() bool { k, _ := second.watch.Metadata("motd"); return k.Generation == 3 })
	await.Until(t, "generation 3", func() bool { k, _ := first.watch.Metadata("motd"); return k.Generation == 3 })
	first.freeze(t, "motd")
	second.send(t, "motd", statusOf("third generation", 3))
	began = time.Now()
	first.send(t, "motd", statusOf("second generation", 2))
	first.wrote(t, s, began, "patch nodeconfigs/status motd 422", "patch nodeconfigs/status motd 200")
	if got := configOf(t, s, "motd").Status; got.ObservedGeneration != 3 || got.Nodes["map-1.example"].ObservedGeneration != 2 {
		t.Errorf("status %+v", got)
	}
	if log := first.log.Drain() + second.log.Drain(); log != "" {
		t.Errorf("log:\n%s", log)
	}
}

// A recreated NodeConfig does not get the status of the deleted one. If the watch is
// too late for that, the status is soon replaced.
func TestStore_nodeConfigRecreated(t *testing.T) {
	s := server(t)
	deploy(t, s)
	old := config(t, s, "recreated")
	a := deployedAgent(t, s, "recreated-1", ModeMap)
	a.send(t, "recreated", statusOf("of the old", 1))
	a.freeze(t, "recreated")
	do(t, s, http.MethodDelete, nodeConfigs+"/recreated", nil)
	began := time.Now()
	a.Enqueue("recreated", old, statusOf("of the deleted", 1))
	if err := a.Flush(deadline(t, time.Minute)); err != nil {
		t.Error(err)
	}
	a.wrote(t, s, began, "patch nodeconfigs/status recreated 404")

	again := config(t, s, "recreated")
	// The API server ignores metadata.uid in a patch of a status. If this test fails,
	// it can serve as a precondition.
	if err := s.Do(t.Context(), s.Admin(), http.MethodPatch, nodeConfigs+"/recreated/status?dryRun=All",
		body{"metadata": body{"uid": old}, "status": body{"observedGeneration": 1}}, nil); err != nil {
		t.Errorf("a patch with another UID: %v", err)
	}
	a.Enqueue("recreated", old, statusOf("of the old", 1))
	if err := a.Flush(deadline(t, time.Minute)); err != nil {
		t.Error(err)
	}
	a.thaw("recreated")
	await.Until(t, "the watch shows the new one", func() bool { k, _ := a.watch.Metadata("recreated"); return k.UID == again && k.Status != nil })
	if st, ok := a.Current("recreated"); !ok || st.Message != "of the old" {
		t.Errorf("the status that the first run is compared with is %+v", st)
	}
	began = time.Now()
	a.Enqueue("recreated", old, statusOf("of the old", 1))
	if err := a.Flush(deadline(t, time.Minute)); err != nil {
		t.Error(err)
	}
	a.send(t, "recreated", statusOf("of the new", 1))
	a.wrote(t, s, began, "patch nodeconfigs/status recreated 200")
	if st, ok := a.Current("recreated"); !ok || st.Message != "of the new" || configOf(t, s, "recreated").Status.Nodes["recreated-1"].Message != "of the new" {
		t.Errorf("before %+v", st)
	}

	// A generation ahead of the NodeConfig reveals it.
	a.freeze(t, "recreated")
	a.mu.Lock()
	k := a.stale["recreated"]
	k.Generation = 5
	a.stale["recreated"] = k
	a.mu.Unlock()
	do(t, s, http.MethodDelete, nodeConfigs+"/recreated", nil)
	last := config(t, s, "recreated")
	a.Enqueue("recreated", again, statusOf("of generation 5", 5))
	await.Until(t, "it is refused", func() bool { return strings.Contains(a.log.Drain(), "is newer than the NodeConfig") })
	await.Until(t, "the watch shows the last one", func() bool { k, _ := a.watch.Metadata("recreated"); return k.UID == last })
	a.thaw("recreated")
	if err := a.Flush(deadline(t, time.Minute)); err != nil {
		t.Error(err)
	}
	if got := configOf(t, s, "recreated").Status; len(got.Nodes) != 0 || got.ObservedGeneration != 0 {
		t.Errorf("status %+v", got)
	}
}

// During an outage, or while the server rejects writes, only the latest statuses are
// kept. Each is sent once afterwards.
func TestStore_outage(t *testing.T) {
	s := server(t)
	deploy(t, s)
	names := []string{"outage-1", "outage-2", "outage-3", "outage-4", "outage-5"}
	for _, name := range names {
		config(t, s, name)
	}
	outages := map[string]struct {
		begin, end func(t *testing.T)
		log        string
	}{
		"no server": {func(*testing.T) { s.API.Stop() }, func(t *testing.T) {
			if err := s.API.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
		}, ""},
		"no space": {func(t *testing.T) { s.RefuseWrites(t, true) }, func(t *testing.T) { s.RefuseWrites(t, false) }, "database space exceeded"},
	}
	for _, mode := range []Mode{ModeMap, ModeNode} {
		for what, outage := range outages {
			t.Run(string(mode)+", "+what, func(t *testing.T) {
				a := deployedAgent(t, s, fmt.Sprintf("outage-%s-%d", mode, len(what)), mode)
				for _, name := range names {
					a.send(t, name, statusOf("before", 1))
				}
				began := time.Now()
				outage.begin(t)
				for i := range 100 {
					for _, name := range names {
						a.enqueue(t, name, statusOf(fmt.Sprint("during ", i), 1))
					}
				}
				if err := a.Flush(deadline(t, 2500*time.Millisecond)); err == nil || !strings.HasPrefix(err.Error(), "status not sent for outage-1, outage-2, outage-3, outage-4, outage-5: ") || !strings.Contains(err.Error(), outage.log) {
					t.Error(err)
				}
				if st, ok := a.Current("outage-3"); !ok || st.Message != "during 99" {
					t.Errorf("before %v", st)
				}
				// The backoff is at least 0.5 s, 1 s, 2 s …; Flush ends it once.
				took := time.Since(began)
				if tries := len(a.writes(t, s, began)); tries > 2+int(math.Log2(took.Seconds()/0.5+1)) {
					t.Errorf("%d writes in %s", tries, took)
				}
				ended := time.Now()
				outage.end(t)
				if err := a.Flush(deadline(t, time.Minute)); err != nil {
					t.Error(err)
				}
				for _, name := range names {
					st, ok := a.Current(name)
					stored := configOf(t, s, name).Status.Nodes[a.opts.Node]
					if mode == ModeNode {
						stored = stateOf(t, s, a.opts.Node).Status.Configs[name]
					}
					if !ok || st.Message != "during 99" || stored.Message != "during 99" {
						t.Errorf("%s: before %v, stored %v", name, st, stored)
					}
				}
				want := 5
				if mode == ModeNode {
					want = 1
				}
				good := func() (n int) { // a request may have come before the end, and succeeded after it
					for _, w := range a.writes(t, s, began) {
						if strings.HasSuffix(w, " 200") {
							n++
						}
					}
					return n
				}
				await.Until(t, "the audit log has it", func() bool { return good() >= want })
				if got := a.writes(t, s, ended); good() != want || len(got) > want+3 {
					t.Errorf("wrote:\n%s", strings.Join(got, "\n"))
				}
				if log := a.log.Drain(); strings.Count(log, "msg=\"failed to send statuses\"") > 3 || strings.Count(log, "msg=\"status updates recovered\"") != 1 {
					t.Errorf("log:\n%s", log)
				}
			})
		}
	}
}

func TestStore_forbidden(t *testing.T) {
	s := server(t)
	config(t, s, "rights")
	space := s.Namespace(t, "rights")
	s.ServiceAccount(t, space, "agent")
	s.Kubectl(t, "", "create", "clusterrolebinding", space, "--clusterrole=keel-test-read-"+space, "--serviceaccount="+space+":agent")
	s.Kubectl(t, "", "create", "clusterrole", "keel-test-read-"+space, "--verb=get,list,watch", "--resource=nodes,nodeconfigs.keel.tlspu.io,nodestates.keel.tlspu.io")
	s.Node(t, node("rights-1"))
	for mode, want := range map[Mode]string{
		ModeMap:  "give the agent's ServiceAccount patch on nodeconfigs/status, as deploy/kubernetes does",
		ModeNode: "give the agent's ServiceAccount create on nodestates, as deploy/kubernetes does",
	} {
		a, _ := agentOn(t, s, s.WithToken(s.NodeToken(t, space, "agent", "rights-1")), "rights-1", mode)
		a.enqueue(t, "rights", statusOf("m", 1))
		var log string
		await.Until(t, want, func() bool { log += a.log.Drain(); return strings.Contains(log, want) })
		if err := a.Flush(deadline(t, time.Millisecond)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", mode, err)
		}
	}
}

// A status that is too large for the server is withheld until the NodeConfig shrinks.
func TestStore_tooLargeForTheServer(t *testing.T) {
	s := server(t)
	deploy(t, s)
	config(t, s, "large")
	a := deployedAgent(t, s, "large-1", ModeMap)
	a.send(t, "large", statusOf("fits", 1))
	do(t, s, http.MethodPatch, nodeConfigs+"/large", body{"spec": body{"params": body{"content": strings.Repeat("x", 1_399_900)}}})
	await.Until(t, "the size is known", func() bool { k, _ := a.watch.Metadata("large"); return k.Size > 1_399_900 })
	began := time.Now()
	a.enqueue(t, "large", statusOf("does not fit", 2))
	if err := a.Flush(deadline(t, time.Minute)); err == nil || !strings.Contains(err.Error(), "--status=node") {
		t.Error(err)
	}
	a.mu.Lock()
	if len(a.events) != 1 || !strings.HasPrefix(a.events[0], "large Warning StatusTooLarge ") {
		t.Errorf("Events %q", a.events)
	}
	a.mu.Unlock()
	do(t, s, http.MethodPatch, nodeConfigs+"/large", body{"spec": body{"params": nil}})
	await.Until(t, "the size is known", func() bool { k, _ := a.watch.Metadata("large"); return k.Size < 1000 })
	a.send(t, "large", statusOf("fits again", 3))
	a.wrote(t, s, began, "patch nodeconfigs/status large 200")
}
