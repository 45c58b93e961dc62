package kube

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/test/support/kubetest"
)

const (
	states     = " /apis/keel.tlspu.io/v1alpha1/nodestates"
	ownerNode1 = `"ownerReferences":[{"apiVersion":"v1","kind":"Node","name":"n1","uid":"node-1"}]`
	creation   = `POST` + states + ` {"kind":"NodeState","apiVersion":"keel.tlspu.io/v1alpha1","metadata":{"name":"n1",` + ownerNode1 + `},"status":{}}`
)

// patchedState returns a patch of the entries of n1's NodeState.
func patchedState(configs string) string {
	return `PATCH` + states + `/n1/status {"status":{"configs":{` + configs + `}}}`
}

// A stateServer is the part of an API server that a NodeState needs.
type stateServer struct {
	object  *v1alpha1.NodeState
	rv      int
	made    int
	respond func(request string) (kubetest.Response, bool) // takes precedence over the stored object
}

func (s *stateServer) response(request string) kubetest.Response {
	if s.respond != nil {
		if a, ok := s.respond(request); ok {
			return a
		}
	}
	verb, rest, _ := strings.Cut(request, " ")
	path, body, _ := strings.Cut(rest, " ")
	var patch struct {
		Metadata metav1.ObjectMeta
		Status   struct {
			Configs map[string]*v1alpha1.NodeStatus
		}
	}
	if err := json.Unmarshal([]byte(body), &patch); err != nil {
		return kubetest.Response{Code: 400, Body: err.Error()}
	}
	s.rv++
	switch {
	case verb == "POST" && s.object != nil:
		return kubetest.ErrorResponse(409, metav1.StatusReasonAlreadyExists, "already exists", "")
	case verb == "POST":
		s.made++
		s.object = &v1alpha1.NodeState{ObjectMeta: patch.Metadata}
		s.object.UID = types.UID(fmt.Sprint("state-", s.made))
	case s.object == nil:
		return kubetest.ErrorResponse(404, metav1.StatusReasonNotFound, `nodestates "n1" not found`, "")
	case !strings.HasSuffix(path, "/status"):
		s.object.OwnerReferences = patch.Metadata.OwnerReferences
	default:
		configs := maps.Clone(s.object.Status.Configs)
		for name, c := range patch.Status.Configs {
			if c == nil {
				delete(configs, name)
			} else {
				if configs == nil {
					configs = map[string]v1alpha1.NodeStatus{}
				}
				configs[name] = *c
			}
		}
		s.object.Status.Configs = configs
	}
	s.object.ResourceVersion = fmt.Sprint(s.rv)
	data, err := json.Marshal(s.object)
	if err != nil {
		return kubetest.Response{Code: 500, Body: err.Error()}
	}
	return kubetest.Response{Code: 200, Body: string(data)}
}

// stored returns a NodeState with these entries, as written by an earlier agent.
func stored(owner types.UID, configs ...string) *v1alpha1.NodeState {
	s := &v1alpha1.NodeState{Status: v1alpha1.NodeStateStatus{Configs: map[string]v1alpha1.NodeStatus{}}}
	s.Name, s.UID, s.ResourceVersion = "n1", "state-0", "1"
	s.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: "n1", UID: owner}}
	for _, name := range configs {
		s.Status.Configs[name] = statusOf("stored", 0)
	}
	return s
}

// newStateFixture returns a synced fixture in ModeNode.
func newStateFixture(t *testing.T, object *v1alpha1.NodeState) (*fixture, *stateServer) {
	s := &stateServer{object: object, rv: 1}
	f := newFixture(t, ModeNode, s.response)
	for _, name := range []string{"motd", "sshd", "issue"} {
		f.setMetadata(name, kubesource.Metadata{UID: "a"})
	}
	if object == nil {
		f.onNodeState(nil, true)
	} else {
		f.onNodeState(object.DeepCopy(), true)
	}
	return f, s
}

// of removes the times of requests.
func (f *fixture) of(requests []string) (list []string) {
	for _, r := range requests {
		_, r, _ = strings.Cut(r, " ")
		list = append(list, r)
	}
	return list
}

func (f *fixture) wants(t *testing.T, want ...string) {
	t.Helper()
	if diff := cmp.Diff(want, f.of(f.after(0))); diff != "" {
		t.Errorf("requests (-want +got):\n%s", diff)
	}
}

func (f *fixture) has(t *testing.T, name, want string) {
	t.Helper()
	if s, ok := f.Current(name); ok != (want != "") || s.Message != want {
		t.Errorf("before, of %s: %v, %v, want %q", name, s, ok, want)
	}
}

func TestStore_makesItsNodeState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, _ := newStateFixture(t, nil)
		d.wants(t)
		d.node("")
		d.Enqueue("motd", "a", statusOf("m", 1))
		d.Enqueue("sshd", "a", statusOf("s", 2))
		d.wants(t)
		if got := d.log.Drain(); got != "" || d.Err() != nil { // the Cache reports a missing Node
			t.Errorf("%v, log:\n%s", d.Err(), got)
		}
		d.node("node-1")
		want := []string{creation, patchedState(`"motd":` + entryOf("m", 1) + `,"sshd":` + entryOf("s", 2))}
		if diff := cmp.Diff(want, d.of(d.after(time.Second))); diff != "" {
			t.Errorf("requests (-want +got):\n%s", diff)
		}
		d.has(t, "motd", "m")
		d.Enqueue("motd", "a", statusOf("m2", 1))
		d.wants(t, patchedState(`"motd":`+entryOf("m2", 1)))
		d.has(t, "motd", "m2")
		if err := d.Flush(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestStore_readsItsNodeState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &stateServer{object: stored("node-1", "motd", "sshd", "gone"), rv: 1}
		f := newFixture(t, ModeNode, s.response)
		f.setMetadata("motd", kubesource.Metadata{UID: "a"})
		f.setMetadata("sshd", kubesource.Metadata{UID: "a"})
		f.Enqueue("motd", "a", statusOf("m", 1))
		f.wants(t)
		f.has(t, "sshd", "")
		if err := f.Flush(deadline(t, time.Second)); err == nil || err.Error() != "status not sent for motd: timed out" || f.synced() {
			t.Error(err)
		}
		f.onNodeState(s.object.DeepCopy(), true)
		f.wants(t, patchedState(`"gone":null,"motd":`+entryOf("m", 1)))
		f.has(t, "sshd", "stored")
		f.setMetadata("issue", kubesource.Metadata{UID: "a"})
		f.Enqueue("issue", "a", statusOf("i", 1))
		f.wants(t, patchedState(`"issue":`+entryOf("i", 1)))
		f.wants(t)
		f.forget("issue")
		f.wants(t, patchedState(`"issue":null`))
		f.wants(t)

		// The watch delivers another client's change.
		changed := s.object.DeepCopy()
		changed.ResourceVersion = "100"
		delete(changed.Status.Configs, "sshd")
		f.onNodeState(changed, false)
		f.has(t, "sshd", "")
		old := stored("node-1", "sshd") // arrives late
		f.onNodeState(old, false)
		f.has(t, "sshd", "")
		// The NodeConfig is recreated.
		f.has(t, "motd", "m")
	})
}

// A deleted NodeState is recreated with all statuses, whether the watch or a 404 reveals
// the deletion.
func TestStore_losesItsNodeState(t *testing.T) {
	all := patchedState(`"motd":` + entryOf("m", 1) + `,"sshd":` + entryOf("s", 1))
	for _, how := range []string{"the watch reports it", "a request fails", "the watch reports it during a request"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, s := newStateFixture(t, nil)
				d.Enqueue("motd", "a", statusOf("m", 1))
				d.wants(t, creation, patchedState(`"motd":`+entryOf("m", 1)))
				switch how {
				case "the watch reports it":
					d.Enqueue("sshd", "a", statusOf("s", 1))
					d.after(0)
					d.api.Change(func() { s.object = nil })
					d.onNodeState(nil, true)
					d.wants(t, creation, all)
				case "a request fails":
					d.api.Change(func() { s.object = nil })
					d.Enqueue("sshd", "a", statusOf("s", 1))
					d.wants(t, patchedState(`"sshd":`+entryOf("s", 1)), creation, all)
				default:
					d.api.Change(func() {
						s.respond = func(string) (kubetest.Response, bool) {
							s.respond = nil
							a := s.response(patchedState(`"sshd":` + entryOf("s", 1)))
							s.object = nil
							d.onNodeState(nil, true)
							return a, true
						}
					})
					d.Enqueue("sshd", "a", statusOf("s", 1))
					d.wants(t, patchedState(`"sshd":`+entryOf("s", 1)), creation, all)
				}
				d.has(t, "motd", "m")
				d.has(t, "sshd", "s")
				if len(s.object.Status.Configs) != 2 || d.log.Drain() != "" {
					t.Errorf("entries %v", s.object.Status.Configs)
				}
			})
		})
	}
}

// Results for a replaced Node do not count for the new one.
func TestStore_nodeIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, s := newStateFixture(t, stored("node-0", "motd", "sshd", "issue"))
		d.has(t, "motd", "")
		take := `PATCH` + states + `/n1 {"metadata":{"name":"n1","uid":"state-0",` + ownerNode1 + `}}`
		d.wants(t, patchedState(`"issue":null,"motd":null,"sshd":null`), take)
		d.Enqueue("motd", "a", statusOf("m", 1))
		d.wants(t, patchedState(`"motd":`+entryOf("m", 1)))
		d.has(t, "motd", "m")

		// The Node is replaced while this agent runs: it is the same host.
		d.node("node-2")
		d.Enqueue("sshd", "a", statusOf("s", 1))
		d.wants(t, patchedState(`"sshd":`+entryOf("s", 1)), strings.ReplaceAll(take, "node-1", "node-2"))
		d.has(t, "motd", "m")
		d.has(t, "sshd", "s")

		// The garbage collector was faster.
		d.node("node-3")
		d.api.Change(func() { s.object = nil })
		d.Enqueue("issue", "a", statusOf("i", 1))
		issue := `"issue":` + entryOf("i", 1)
		d.wants(t, patchedState(issue), strings.ReplaceAll(creation, "node-1", "node-3"),
			patchedState(issue+`,"motd":`+entryOf("m", 1)+`,"sshd":`+entryOf("s", 1)))
		if got := d.log.Drain(); got != "" {
			t.Errorf("log:\n%s", got)
		}
	})
}

// If the server drops the owner reference, the Store backs off.
func TestStore_ownerIsNotTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, s := newStateFixture(t, nil)
		d.api.Change(func() {
			s.respond = func(string) (kubetest.Response, bool) {
				data, err := json.Marshal(stored("node-0"))
				return kubetest.Response{Code: 200, Body: string(data)}, err == nil
			}
		})
		d.onNodeState(stored("node-0"), false)
		if got := d.after(10 * time.Second); len(got) != 4 {
			t.Errorf("requests:\n%s", strings.Join(got, "\n"))
		}
		if got := d.log.Drain(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "still owned by a deleted Node") {
			t.Errorf("log:\n%s", got)
		}
	})
}

// It exists, but the watch lags.
func TestStore_stateExists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, s := newStateFixture(t, nil)
		d.api.Change(func() { s.object = stored("node-1", "sshd") })
		d.Enqueue("motd", "a", statusOf("m", 1))
		d.wants(t, creation)
		d.onNodeState(s.object.DeepCopy(), false)
		if diff := cmp.Diff([]string{patchedState(`"motd":` + entryOf("m", 1))}, d.of(d.after(time.Second))); diff != "" {
			t.Errorf("requests (-want +got):\n%s", diff)
		}
		d.has(t, "sshd", "stored")
	})
}

// Rejected writes are retried with backoff.
func TestStore_stateRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, s := newStateFixture(t, stored("node-1", "old", "motd"))
		d.wants(t, patchedState(`"old":null`)) // before the server rejects anything
		d.api.Change(func() {
			s.respond = func(string) (kubetest.Response, bool) {
				return kubetest.ErrorResponse(422, metav1.StatusReasonInvalid, "is invalid", ""), true
			}
		})
		d.Enqueue("motd", "a", statusOf("m", 1))
		if got := d.after(150 * time.Second); len(got) != 8 || d.Err() == nil {
			t.Errorf("%v, requests:\n%s", d.Err(), strings.Join(got, "\n"))
		}
		if err := d.Flush(deadline(t, time.Millisecond)); err == nil || !strings.HasPrefix(err.Error(), "status not sent for motd: patch ") {
			t.Error(err)
		}
		d.api.Change(func() { s.respond = nil })
		if err := d.Flush(t.Context()); err != nil || len(s.object.Status.Configs) != 1 {
			t.Errorf("%v, %v", err, s.object.Status.Configs)
		}
		if got := d.log.Drain(); strings.Count(got, "\n") != 2 {
			t.Errorf("log:\n%s", got)
		}
	})
}

// It is deleted and recreated during a request.
func TestStore_stateRecreated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, s := newStateFixture(t, stored("node-1", "motd"))
		d.api.Change(func() {
			s.respond = func(string) (kubetest.Response, bool) {
				s.respond = nil
				s.object, s.rv = stored("node-1"), 5
				s.object.UID, s.object.ResourceVersion = "state-1", "5"
				d.onNodeState(nil, true)
				d.onNodeState(s.object.DeepCopy(), false)
				return kubetest.ErrorResponse(404, metav1.StatusReasonNotFound, "not found", ""), true
			}
		})
		d.Enqueue("motd", "a", statusOf("m", 1))
		patch := patchedState(`"motd":` + entryOf("m", 1))
		d.wants(t, patch, patch)
		d.has(t, "motd", "m")
	})
}

func TestStore_stateIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &stateServer{}
		f := newFixture(t, ModeNode, s.response)
		for i := range maxEntries + 2 {
			name := fmt.Sprintf("c%04d", i)
			f.setMetadata(name, kubesource.Metadata{UID: "a"})
			f.Enqueue(name, "a", statusOf("m", 1))
		}
		f.onNodeState(nil, true)
		if got := f.after(0); len(got) != 2 || len(s.object.Status.Configs) != maxEntries {
			t.Errorf("%d requests, %d entries", len(got), len(s.object.Status.Configs))
		}
		if err := f.Flush(t.Context()); err == nil || err.Error() != "status not sent for c1000, c1001: status too large: the NodeState is full" {
			t.Error(err)
		}
		if got := f.log.Drain(); strings.Count(got, "\n") != 2 || len(f.events) != 0 || !strings.Contains(got, "status is withheld\" target=c1001") {
			t.Errorf("log:\n%s\nEvents %v", got, f.events)
		}
		f.Enqueue("c0000", "a", statusOf("m2", 1))
		if got := f.after(0); len(got) != 1 || len(s.object.Status.Configs) != maxEntries {
			t.Errorf("%d requests, %d entries", len(got), len(s.object.Status.Configs))
		}
		f.forget("c0005")
		if got := f.after(time.Minute); len(got) != 1 || !strings.Contains(got[0], `"c0005":null,"c1000":{`) || len(s.object.Status.Configs) != maxEntries {
			t.Errorf("%d requests, %d entries", len(got), len(s.object.Status.Configs))
		}
	})
}
