package cli_test

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/wait"
)

// A slowAgent has running jails, and takes its time for each change of one.
type slowAgent struct {
	shopAgent

	jails []jailapi.JailStatus

	eventsMu sync.Mutex
	events   []string // +JAIL when a change begins, and -JAIL when it ends
}

func (a *slowAgent) add(service, name string, spec apijail.Spec) {
	doc := &apijail.Jail{Metadata: apijail.Metadata{Name: name}, Spec: spec}
	doc.Metadata.Labels = map[string]string{apijail.ApplicationLabel: "shop", apijail.ComponentLabel: service}

	a.jails = append(a.jails, jailapi.JailStatus{Name: name, Phase: jailapi.Running, Running: true, Record: jailapi.Record{Spec: doc}})
}

func (a *slowAgent) note(event string) {
	a.eventsMu.Lock()
	defer a.eventsMu.Unlock()

	a.events = append(a.events, event)
}

func (a *slowAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method+" "+r.URL.Path == jailapi.GetJails {
		response(w, http.StatusOK, a.jails)
		return
	}

	name, isJail := strings.CutPrefix(strings.TrimSuffix(r.URL.Path, "/restart"), "/jails/")

	if isJail && r.Method != http.MethodGet && !strings.Contains(name, "/") {
		a.note("+" + name)
		_ = wait.Sleep(context.WithoutCancel(r.Context()), 100*time.Millisecond) // gives another change the time to begin
		a.note("-" + name)
	}

	a.shopAgent.ServeHTTP(w, r)
}

func (a *slowAgent) expectInTurn(t *testing.T, first, second string) {
	t.Helper()

	if want := []string{"+" + first, "-" + first, "+" + second, "-" + second}; !slices.Equal(a.events, want) {
		t.Errorf("got %v, want %v", a.events, want)
	}
}

func TestComposeRestart_replicasTakeTurns(t *testing.T) {
	agent := new(slowAgent)
	agent.add("web", "shop-web", apijail.Spec{})
	agent.add("web", "shop-web-2", apijail.Spec{})

	if out, err := runCompose(t, agent, "{name: shop, services: {web: {image: app, scale: 2}}}", "restart"); err != nil {
		t.Fatal(out, err)
	}

	agent.expectInTurn(t, "shop-web", "shop-web-2")
}

func TestComposeRestart_leavesTheDependentsOfAFailedService(t *testing.T) {
	agent := &shopAgent{broken: "POST /jails/shop-db/restart"}

	out, err := runCompose(t, agent, shop, "restart")
	if err == nil || !strings.Contains(out, "not started jail/shop-web") {
		t.Errorf("got %v\n%s", err, out)
	}
}

func TestComposeUp_aPortChangesHandsInOrder(t *testing.T) {
	agent := new(slowAgent)
	agent.add("db", "shop-db", apijail.Spec{Ports: []apijail.Port{{ContainerPort: 80, HostPort: 8080}}})

	const file = "{name: shop, services: {db: {image: app}, web: {image: app, ports: ['8080:80']}}}"

	if out, err := runCompose(t, agent, file, "up Detach"); err != nil {
		t.Fatal(out, err)
	}

	agent.expectInTurn(t, "shop-db", "shop-web")
}
