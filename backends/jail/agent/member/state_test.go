package member

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestCheckedInStates_loseNothing(t *testing.T) {
	const pattern = "testdata/state-*/cluster-state.json"

	// Specs gain fields without a new state, and deltas are merged before they are saved.
	statetest.CheckFiles[state](t, stateFormat(), pattern,
		reflect.TypeFor[apijail.Spec](), reflect.TypeFor[apijail.IngressSpec](), reflect.TypeFor[*clusterapi.Delta]())

	for _, file := range must.Get(filepath.Glob(pattern)) {
		loaded := must.Get(loadState(file, "example"))
		if loaded.Assignments.Jails["app"].Jail == nil || loaded.Assignments.Ingresses["site"].Ingress == nil {
			t.Errorf("%s: got %+v", file, loaded.Assignments)
		}
	}
}

func TestNewerState_isRefusedAndUntouched(t *testing.T) {
	const newer = `{"formatVersion":999,"assignments":[]}`

	o := options(t)
	running := must.Get(New(o))
	must.Do(os.WriteFile(o.StateFile, []byte(newer), 0o600))

	_, loadErr := New(o)
	saveErr := running.receiveAndSave(t, clusterapi.Update{Assignments: new(clusterapi.Assignments)})

	if !statefile.IsNewer(loadErr) || !statefile.IsNewer(saveErr) || strings.Contains(loadErr.Error(), "remove") {
		t.Errorf("loading: %v, saving: %v", loadErr, saveErr)
	}
	if got := string(must.Get(os.ReadFile(o.StateFile))); got != newer {
		t.Errorf("the file is now %s", got)
	}
}

func TestReceive_keepsAWithheldIngressAndAsksAgainAfterARestart(t *testing.T) {
	o := options(t)
	m := must.Get(New(o))
	position := clusterapi.Position{Term: "a", Revision: 1}
	assign := func(assignment clusterapi.IngressAssignment) *clusterapi.Assignments {
		must.Do(m.receiveAndSave(t, clusterapi.Update{Assignments: &clusterapi.Assignments{
			Position:  position,
			Ingresses: map[string]clusterapi.IngressAssignment{"site": assignment},
		}}))

		return must.Get(New(o)).current().Assignments
	}

	passwords := map[string]string{"team": "ann:hash"}
	served := &apijail.Ingress{Spec: apijail.IngressSpec{Host: "example.test"}}
	if restarted := assign(clusterapi.IngressAssignment{Generation: 1, Ingress: served, Passwords: passwords}); restarted.Position != position {
		t.Errorf("a restart lost the position: %+v", restarted)
	}

	for generation := range uint64(2) {
		restarted := assign(clusterapi.IngressAssignment{Generation: 2 + generation, Withheld: "too old"})
		if !reflect.DeepEqual(restarted.Ingresses["site"].Ingress, served) {
			t.Errorf("the served document is lost: %+v", restarted)
		}
		if !reflect.DeepEqual(restarted.Ingresses["site"].Passwords, passwords) {
			t.Errorf("the passwords are lost: %+v", restarted)
		}
		if restarted.Position == position {
			t.Error("an upgraded agent would not get what was withheld")
		}
	}
}

// A control plane that fails to withhold a field must not get it ignored.
func TestHeartbeat_dropsNoUnknownField(t *testing.T) {
	ca := must.Get(pki.NewCA(time.Now()))
	serving := must.Get(ca.Issue(clusterapi.RoleControlPlane, clusterapi.ServerName, time.Now()))

	responses := make(chan string, 1)
	beats := make(chan clusterapi.Heartbeat, 1)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var beat clusterapi.Heartbeat
		must.Do(json.NewDecoder(r.Body).Decode(&beat))
		beats <- beat
		_, _ = io.WriteString(w, <-responses)
	}))
	server.TLS = pki.ServerTLS(func() pki.Credentials { return serving })
	server.StartTLS()
	defer server.Close()

	o := options(t)
	o.Name = "a"
	o.Now = time.Now
	o.Manager = must.Get(manager.NewManager(t.Context(), simulatedHost(t)))
	o.Client = clusterclient.New(clusterclient.Context{
		Servers:     []string{server.Listener.Addr().String()},
		Credentials: must.Get(ca.Issue(clusterapi.RoleNode, "a", time.Now())),
	}, "", time.Minute)
	defer o.Client.Close()

	m := must.Get(New(o))
	talk := new(heartbeatState)
	exchange := func(response string) (clusterapi.Heartbeat, error) {
		responses <- response
		err := m.sendHeartbeat(t.Context(), talk)

		return <-beats, err
	}

	beat, err := exchange(`{"assignments": {"jails": {"app": {"generation": 1, "jail": {"spec": {"later": 1}}}}}}`)
	if err != nil || beat.Capability != apijail.CapabilityVersion {
		t.Fatalf("capability %d: %v", beat.Capability, err)
	}

	problems := m.converge(t.Context(), m.current().Assignments.Jails, newSubmitter())
	if !strings.Contains(problems["app"], "too old for the field later") || len(o.Manager.Status()) > 0 {
		t.Errorf("got the problems %v and the jails %v", problems, o.Manager.Status())
	}

	_, err = exchange(`{"network": {"hash": "new", "policies": []}}`)
	if !strings.Contains(fmt.Sprint(err), "too old for the field policies") || m.current().Network.Hash != "" {
		t.Errorf("got %v and the network %+v", err, m.current().Network)
	}

	if beat, _ = exchange(`{}`); beat.Report == nil || !strings.Contains(beat.Report.Problem, "policies") {
		t.Errorf("the node does not report the problem: %+v", beat.Report)
	}
}

func TestHeartbeat_endsTheAssignmentsOnlyOfARemovedNode(t *testing.T) {
	ca := must.Get(pki.NewCA(time.Now()))
	serving := must.Get(ca.Issue(clusterapi.RoleControlPlane, clusterapi.ServerName, time.Now()))

	for status, want := range map[int]int{http.StatusUnauthorized: 2, http.StatusNotFound: 2, http.StatusGone: 0} {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		server.TLS = pki.ServerTLS(func() pki.Credentials { return serving })
		server.StartTLS()
		t.Cleanup(server.Close)

		o := options(t)
		o.Name = "a"
		o.Manager = must.Get(manager.NewManager(t.Context(), simulatedHost(t)))
		o.Client = clusterclient.New(clusterclient.Context{
			Servers:     []string{server.Listener.Addr().String()},
			Credentials: must.Get(ca.Issue(clusterapi.RoleNode, "a", time.Now())),
		}, "", time.Minute)
		t.Cleanup(o.Client.Close)

		m := must.Get(New(o))
		must.Do(m.receiveAndSave(t, clusterapi.Update{Assignments: &clusterapi.Assignments{
			Jails:     map[string]clusterapi.Assignment{"db": {Generation: 1}},
			Ingresses: map[string]clusterapi.IngressAssignment{"site": {Generation: 1}},
		}}))

		_ = m.sendHeartbeat(t.Context(), new(heartbeatState))
		m.save(t.Context())

		if saved := must.Get(New(o)).assignments(); len(saved.Jails)+len(saved.Ingresses) != want {
			t.Errorf("after status %d, the node has %+v", status, saved)
		}
	}
}
