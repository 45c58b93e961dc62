package cli_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

const dbAndJob = "{name: shop, services: {db: {image: app}, job: {image: app, depends_on: [db]}}}"

// A cannedAgent is a shopAgent that accepts every jail, and has other answers to some requests.
type cannedAgent struct {
	shopAgent

	answers map[string]any
}

func agentWith(jails ...jailapi.JailStatus) *cannedAgent {
	return &cannedAgent{answers: map[string]any{jailapi.GetJails: jails, jailapi.GetUpdates: []jailapi.Updates{}}}
}

func (a *cannedAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch request := r.Method + " " + r.URL.Path; {
	case a.answers[request] != nil:
		response(w, http.StatusOK, a.answers[request])
	case request == jailapi.CheckSet:
		acceptSet(w, r)
	default:
		a.shopAgent.ServeHTTP(w, r)
	}
}

func acceptSet(w http.ResponseWriter, r *http.Request) {
	text, _ := io.ReadAll(r.Body)

	set, err := jailapi.ReadSet(text)
	if err != nil {
		response(w, http.StatusBadRequest, err.Error())
		return
	}

	var comparison jailapi.Comparison
	if set.Start {
		comparison.Steps = []jailapi.Step{{Text: "start it"}}
	}

	var verdicts []jailapi.Verdict
	for _, j := range set.Jails {
		verdicts = append(verdicts, jailapi.Verdict{ID: "jail/" + j.Metadata.Name, Comparison: comparison})
	}

	response(w, http.StatusOK, verdicts)
}

// shopJail takes a name such as db or db-2.
func shopJail(name string, spec apijail.Spec) jailapi.JailStatus {
	service, _, _ := strings.Cut(name, "-")

	doc := &apijail.Jail{Spec: spec}
	doc.Metadata.Labels = map[string]string{apijail.ApplicationLabel: "shop", apijail.ComponentLabel: service}

	return jailapi.JailStatus{Name: "shop-" + name, Phase: jailapi.Stopped, Record: jailapi.Record{Spec: doc}}
}

func exitedDB(code int) jailapi.JailStatus {
	db := shopJail("db", apijail.Spec{})
	db.LastExit = &jailapi.Exit{Code: &code}

	return db
}

func TestComposeDown_deletesImplicitVolumes(t *testing.T) {
	ofImage := apijail.ImageVolumeName("shop-db-2", "/a")
	volumes := []apijail.Volume{{Name: ofImage}, {Name: "bind", Managed: true}, {Name: "theirs"}}

	agent := agentWith(shopJail("db-2", apijail.Spec{Volumes: volumes}))
	agent.answers[jailapi.GetVolumes] = []jailapi.Volume{{Name: ofImage}, {Name: "bind"}, {Name: "theirs"}}

	want := []string{"DELETE /jails/shop-db-2", "DELETE /volumes/" + ofImage, "DELETE /volumes/bind"}
	if _, err := runCompose(t, agent, dbAndJob, "down Volumes"); !slices.Equal(agent.changes, want) {
		t.Errorf("got %v, %v", agent.changes, err)
	}
}

func TestComposeRun_keepsTheReplicasOfADependency(t *testing.T) {
	agent := agentWith(shopJail("db", apijail.Spec{}), shopJail("db-2", apijail.Spec{}))

	out, err := runCompose(t, agent, dbAndJob, "run Detach job")
	if err != nil || slices.Contains(agent.changes, "DELETE /jails/shop-db-2") {
		t.Errorf("got %v, %v\n%s", agent.changes, err, out)
	}
}

func TestComposeRun_leavesOrphansAlone(t *testing.T) {
	t.Setenv("COMPOSE_REMOVE_ORPHANS", "true")

	agent := agentWith(shopJail("db", apijail.Spec{}), shopJail("renamed", apijail.Spec{}))

	out, err := runCompose(t, agent, dbAndJob, "run Detach job")
	if err != nil || slices.Contains(agent.changes, "DELETE /jails/shop-renamed") || strings.Contains(out, "orphan") {
		t.Errorf("got %v, %v\n%s", agent.changes, err, out)
	}
}

func TestCompose_reportsNoFalseSuccess(t *testing.T) {
	for _, line := range []string{"restart job", "restart db job", "start db job", "down Name=shop typo"} {
		if _, err := runCompose(t, agentWith(exitedDB(0)), dbAndJob, line); !strings.Contains(fmt.Sprint(err), "no jail") {
			t.Errorf("%s: got %v", line, err)
		}
	}
}

func TestComposeUp_abortsWhenAnotherServiceFails(t *testing.T) {
	t.Parallel() // it waits for the last logs

	if out, err := runCompose(t, agentWith(exitedDB(3)), dbAndJob, "up ExitCodeFrom=job"); err == nil {
		t.Errorf("it has succeeded:\n%s", out)
	}
}

func TestComposeDiff_aFinishedJobIsNoDifference(t *testing.T) {
	for code, differs := range map[int]bool{0: false, 1: true} {
		if out, err := runCompose(t, agentWith(exitedDB(code)), dbAndJob, "diff db"); (err != nil) != differs {
			t.Errorf("after status %d: got %v\n%s", code, err, out)
		}
	}
}

func TestComposeUp_noRecreateStoresOnlyWhatIsNew(t *testing.T) {
	agent := agentWith(exitedDB(0))

	out, err := runCompose(t, agent, dbAndJob, "up Detach NoRecreate")
	if err != nil || !slices.Equal(agent.changes, []string{"PUT /jails/shop-job"}) {
		t.Errorf("got %v, %v\n%s", agent.changes, err, out)
	}
}

func TestComposeStart_failsWithoutADependency(t *testing.T) {
	const file = "{name: shop, services: {db: {image: app}, job: {image: app, depends_on: [db]}, extra: {image: app}}}"

	for deployed, line := range map[string]string{"job": "start job", "extra": "start"} {
		out, err := runCompose(t, agentWith(shopJail(deployed, apijail.Spec{})), file, line)
		if err == nil || !strings.Contains(fmt.Sprint(out, err), "no jail for service db") {
			t.Errorf("%s: got %v\n%s", line, err, out)
		}
	}
}

func TestComposeDown_keepsWhatOthersNeed(t *testing.T) {
	const file = `name: shop
volumes: {own: {}, used: {}, other: {}, theirs: {external: true}}
services: {db: {image: app, volumes: [own:/a, used:/b]}, web: {image: app, volumes: [other:/a, theirs:/b]}}`

	db := shopJail("db", apijail.Spec{Volumes: []apijail.Volume{{Name: "theirs", Managed: true}}})
	web := shopJail("web", apijail.Spec{Volumes: []apijail.Volume{{Name: "bind", Managed: true}}})
	agent := agentWith(db, web)
	agent.answers[jailapi.GetVolumes] = []jailapi.Volume{
		{Name: "shop-own"},
		{Name: "shop-used", Jails: []string{"shop-web"}},
		{Name: "shop-other"},
		{Name: "theirs"},
		{Name: "bind"},
	}

	_, err := runCompose(t, agent, file, "down Volumes db")
	if want := []string{"DELETE /jails/shop-db", "DELETE /volumes/shop-own"}; !slices.Equal(agent.changes, want) {
		t.Errorf("got %v, %v, want %v", agent.changes, err, want)
	}
}

func TestComposeDown_takesAnInactiveProfileForNoOrphan(t *testing.T) {
	agent := agentWith(shopJail("debug", apijail.Spec{}), shopJail("old", apijail.Spec{}))

	_, err := runCompose(t, agent, "{name: shop, services: {db: {image: app}, debug: {image: app, profiles: [a]}}}", "down RemoveOrphans")
	if !slices.Equal(agent.changes, []string{"DELETE /jails/shop-old"}) {
		t.Errorf("got %v, %v", agent.changes, err)
	}
}

func TestComposeDown_refusesAHandOverThatLeavesDataBehind(t *testing.T) {
	ofImage := apijail.ImageVolumeName("shop-db", "/data")
	declared := "volumes: {" + ofImage + ": {name: " + ofImage + "}}"

	for file, isRefused := range map[string]bool{
		"services: {db: {image: app, restart: always}}":                                                true,
		"services: {db: {image: app, restart: always, volumes: [/data]}}":                              true,
		"services: {db: {image: app, restart: 'no'}}":                                                  false,
		"services: {db: {image: app, restart: always, volumes: [" + ofImage + ":/data]}}, " + declared: false,
	} {
		agent := agentWith(shopJail("db", apijail.Spec{Volumes: []apijail.Volume{{Name: ofImage, MountPath: "/data"}}}))

		_, err := runCompose(t, agent, "{name: shop, "+file+"}", "down HandOver")
		if strings.Contains(fmt.Sprint(err), "without its data in /data") != isRefused || (len(agent.changes) == 0) != isRefused {
			t.Errorf("%s: got %v after %v", file, err, agent.changes)
		}
	}
}
