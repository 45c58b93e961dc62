package member

import (
	"context"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

func TestConverge_destroysNoJailUnlessTold(t *testing.T) {
	o := options(t)
	o.Manager = must.Get(manager.NewManager(t.Context(), simulatedHost(t)))
	background(t, func(ctx context.Context) { _ = o.Manager.Run(ctx) })

	m := must.Get(New(o))
	assign := func(assignment clusterapi.Assignment) string {
		return m.converge(t.Context(), map[string]clusterapi.Assignment{"db": assignment}, newSubmitter())["db"]
	}

	assign(clusterapi.Assignment{Generation: 1, Jail: doc("db")})

	moved := doc("db")
	moved.Spec.Network.Address = "10.0.0.99/24"

	for want, assignment := range map[string]clusterapi.Assignment{
		"too old":       {Generation: 2, Withheld: "too old"},
		"cannot change": {Generation: 2, Jail: moved},
	} {
		problem := assign(assignment)

		status, _ := o.Manager.StatusOf("db")
		if !strings.Contains(problem, want) || status.Record.Deleting || m.generation(status) != 1 {
			t.Errorf("%s: got %q and %+v", want, problem, status)
		}
	}
}

func TestState_isPrivateAndNeverGuessed(t *testing.T) {
	o := options(t)
	withheld := &clusterapi.Assignments{
		Position: clusterapi.Position{Revision: 1},
		Jails:    map[string]clusterapi.Assignment{"db": {Withheld: "too old"}},
	}
	must.Do(must.Get(New(o)).receiveAndSave(t, clusterapi.Update{Assignments: withheld}))

	if mode := must.Get(os.Stat(o.StateFile)).Mode(); mode != 0o600 {
		t.Errorf("a file with Secrets has the mode %s", mode)
	}

	if must.Get(New(o)).current().Assignments.Position.Revision != 0 {
		t.Error("an upgraded agent would not get what was withheld")
	}

	must.Do(os.WriteFile(o.StateFile, []byte("{"), 0o600))

	if _, err := New(o); err == nil {
		t.Error("a damaged state counts as empty")
	}
}

func TestIsPeer_comparesTheName(t *testing.T) {
	presented := pki.Peer{Role: clusterapi.RoleNode, Name: "a", Key: []byte("key")}

	for name, want := range map[string]bool{"a": true, "b": false} {
		if got := isPeer(presented, clusterapi.Peer{Name: name, Key: pki.Fingerprint(presented.Key)}); got != want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestConverge_replacesNoLostVolumeWithAnEmptyOne(t *testing.T) {
	o := options(t)
	o.Manager = must.Get(manager.NewManager(t.Context(), simulatedHost(t)))
	background(t, func(ctx context.Context) { _ = o.Manager.Run(ctx) })

	problems := must.Get(New(o)).converge(t.Context(), map[string]clusterapi.Assignment{
		"db": {Generation: 1, Jail: doc("db"), Volumes: []string{"lost"}},
	}, newSubmitter())

	if _, exists := o.Manager.StatusOf("db"); exists || !strings.Contains(problems["db"], "volume lost had data") {
		t.Errorf("the jail exists: %t; got %v", exists, problems)
	}
}

func TestApply_letsNoDocumentChooseItsOwner(t *testing.T) {
	o := options(t)
	o.Manager = must.Get(manager.NewManager(t.Context(), simulatedHost(t)))
	background(t, func(ctx context.Context) { _ = o.Manager.Run(ctx) })

	m := must.Get(New(o))
	forged := doc("db")
	forged.Metadata.Labels = map[string]string{clusterapi.ClusterLabel: "", clusterapi.GenerationLabel: "9"}
	must.Do(m.apply(t.Context(), clusterapi.Assignment{Generation: 1, Jail: forged}, nil))

	if status, _ := o.Manager.StatusOf("db"); m.generation(status) != 1 {
		t.Errorf("got %+v", status.Record.Spec)
	}
}

func TestJailState_quotesNoOutputOfTheHostsJails(t *testing.T) {
	status := jailapi.JailStatus{
		Name:      "admin",
		Address:   "10.0.0.5",
		Record:    jailapi.Record{Spec: doc("admin")},
		Message:   "the probe printed hunter2",
		LastError: "hunter2",
		LastExit:  &jailapi.Exit{Output: "hunter2"},
	}

	reported := string(must.Get(json.Marshal(must.Get(New(options(t))).jailState(status))))
	if strings.Contains(reported, "hunter2") || !strings.Contains(reported, status.Address) {
		t.Errorf("got %s", reported)
	}
}
