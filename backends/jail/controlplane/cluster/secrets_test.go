package cluster

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/test/support/must"
)

func secretDoc(name string, values map[string]string) *apijail.Secret {
	return &apijail.Secret{Metadata: apijail.Metadata{Name: name}, StringData: values}
}

func withPassword(spec *apijail.Spec) {
	source := &apijail.ValueSource{SecretKeyRef: apijail.SecretKeyRef{Name: "app", Key: "password"}}
	spec.Files = []apijail.File{{Path: "/password", ValueFrom: source}}
}

// setPassword applies the Secret app, which also has a key that nothing refers to.
func (s *simulation) setPassword(password string) jailapi.SecretChange {
	change := must.Get(s.Secrets().Apply(secretDoc("app", map[string]string{"password": password, "unused": "hunter2"})))
	s.commit(s.Journal().TakeWrites())

	return change
}

// shows reports whether data has a text, plain or in base64.
func shows(data []byte, text string) bool {
	encoded := base64.StdEncoding.EncodeToString([]byte(text))

	return strings.Contains(string(data), text) || strings.Contains(string(data), encoded)
}

// passwords returns those that the jails of a service run with.
func (s *simulation) passwords(service string) (all []string) {
	for _, h := range s.hosts {
		for name, p := range h.machine.processes {
			if strings.HasPrefix(name, service+"-") {
				all = append(all, p.restartAt)
			}
		}
	}

	return all
}

func deployedWithSecret(t *testing.T, replicas int) *simulation {
	t.Helper()

	s := simulate(3).useMachines()
	s.usesSecret = true
	s.setPassword("first-password")
	s.deploy("web", replicas, "v1")

	if !s.converge("web") {
		t.Fatalf("got %+v", s.Services().List())
	}

	return s
}

// TestSoakSecrets is TestSoakOperators with passwords that change, and may be wrong.
func TestSoakSecrets(t *testing.T) {
	passwords := []string{"first-password", "second-password", "wrong:" + neverReady, "wrong:" + exitsLater}

	forEachHistory(t, 100, func(s *simulation, random *rand.Rand) error {
		s.useMachines()
		s.usesSecret = true
		s.setPassword(passwords[0])
		s.deploy("web", 1+random.IntN(2), "v1")

		if !s.converge("web") {
			return fmt.Errorf("the service does not start: %+v", s.Services().List())
		}

		var steps []string
		for range 12 {
			if random.IntN(3) == 0 {
				password := passwords[random.IntN(len(passwords))]
				s.setPassword(password)
				steps = append(steps, "set "+password)
			} else {
				steps = append(steps, s.operate(random))
			}

			for range 1 + random.IntN(14) {
				s.run(1)
				steps = append(steps, ".")

				if err := s.checkServed("web"); err != nil {
					return fmt.Errorf("after %v: %w", steps, err)
				}
			}
		}

		s.setPassword("last-password")

		if err := s.endWith("untried"); err != nil {
			return fmt.Errorf("after %v: %w", steps, err)
		}

		if outdated := must.Get(s.Secrets().Get("app")).Outdated; len(outdated) > 0 {
			return fmt.Errorf("after %v: %v is outdated", steps, outdated)
		}

		return nil
	})
}

func TestSecret_reachesOnlyItsNodesAndIsNotStoredInTheClear(t *testing.T) {
	s := deployedWithSecret(t, 1)
	s.setPassword("second-password")
	contains(t, s.converge("web"), "true")
	must.Do(s.applyJail("app", s.hostOf("web-1").name, withPassword))
	s.run(10)

	for _, h := range s.hosts {
		received := encode([]any{h.received, h.network})

		if shows(received, "second-password") != (h == s.hostOf("web-1")) {
			t.Errorf("%s has %s", h.name, received)
		}

		if shows(received, "hunter2") || shows(received, "first-password") {
			t.Errorf("%s has a value that it does not need: %s", h.name, received)
		}
	}

	visible := []any{s.Secrets().List(), s.Jails().List(), s.Events().List(), s.Secrets().Compare(secretDoc("app", nil))}
	s.disk["what operators see"] = encode(visible)

	for key, record := range s.disk {
		if shows(record, "first-password") || shows(record, "second-password") || shows(record, "hunter2") {
			t.Errorf("%s has a value: %s", key, record)
		}
	}
}

func TestSecret_wrongValueIsRolledBack(t *testing.T) {
	s := deployedWithSecret(t, 3)
	contains(t, s.setPassword("wrong:"+neverReady), "{true [service/web]}")

	for second := range 60 {
		if second == 2 {
			s.restart()
		}

		s.run(1)
		contains(t, s.working("web"), "3")
	}

	contains(t, s.passwords("web"), "[first-password first-password first-password]")
	contains(t, must.Get(s.Services().Get("web")).Failure, "was rolled back")
	contains(t, must.Get(s.Secrets().Get("app")).Outdated, "[service/web]")

	s.setPassword("second-password")
	contains(t, s.converge("web"), "true")
	contains(t, s.passwords("web"), "[second-password second-password second-password]")
	contains(t, s.setPassword("second-password"), "{false []}")

	must.Get(s.Services().Undo("web", 0))
	contains(t, s.converge("web"), "true")
	contains(t, s.passwords("web"), "[first-password first-password first-password]")
}

func TestSecret_staysWhileItIsUsed(t *testing.T) {
	s := deployedWithSecret(t, 1)

	onlyPassword := secretDoc("app", map[string]string{"password": "first-password"})
	contains(t, must.Get(s.Secrets().Apply(onlyPassword)), "{true []}")

	contains(t, second(s.Secrets().Apply(secretDoc("app", nil))), "service/web would break, because key password")
	contains(t, second(s.Secrets().Delete("app")), "is in use: delete or change service/web")

	must.Get(s.Services().Delete("web"))
	must.Get(s.Secrets().Delete("app"))
	contains(t, s.applyJail("app", "", withPassword), "secret app does not exist")
}

func TestSecret_withoutTheKeyNothingStops(t *testing.T) {
	for _, key := range []*secret.Key{nil, must.Get(secret.ParseKey(secret.NewKeyText()))} {
		s := deployedWithSecret(t, 3)
		must.Do(s.Secrets().CheckReadable())

		s.config.SecretKey = key
		s.restart()
		s.run(60)

		contains(t, s.passwords("web"), "[first-password first-password first-password]")
		contains(t, s.webHasConverged(), "true")
		contains(t, must.Get(s.Secrets().Get("app")).Error, "--secret-key-file")
		contains(t, s.Secrets().CheckReadable(), "secret app cannot be read")

		if key == nil {
			contains(t, second(s.Secrets().Apply(secretDoc("app", nil))), "has no key for Secrets")
			continue
		}

		s.setPassword("second-password")
		contains(t, s.converge("web"), "true")
		contains(t, s.passwords("web"), "[second-password second-password second-password]")
	}
}

func TestSecret_withholdsNewValuesFromANodeThatHasLostItsLabel(t *testing.T) {
	s := simulate(1).useMachines()
	s.label("node-1", "trusted", "yes")
	s.setPassword("first-password")

	must.Do(s.applyJail("app", "", withPassword, selecting("trusted", "yes")))
	contains(t, s.setPassword("second-password"), "{true [jail/app]}")

	must.Get(s.Nodes().Label("node-1", clusterapi.LabelRequest{Remove: []string{"trusted"}}))
	contains(t, s.setPassword("third-password"), "{true []}")
	s.run(3)

	contains(t, s.hosts[0].machine.processes["app"].restartAt, "second-password")
	contains(t, must.Get(s.Secrets().Get("app")).Outdated, "[jail/app]")
}

func TestLogin_isNotPartOfARevision(t *testing.T) {
	s := simulate(3).useMachines()
	s.label("node-2", "trusted", "yes")

	setLogin := func(password string) string {
		config := `{"auths": {"registry.test": {"password": "` + password + `"}}}`
		change := must.Get(s.Secrets().Apply(secretDoc("registry", map[string]string{apijail.LoginKey: config})))
		contains(t, change, "{true []}")
		s.run(3)

		return config
	}

	deploy := func(image string) *apijail.Spec {
		doc, resolved := serviceDoc("db", 1, image)
		doc.Spec.Template.ImagePullSecrets = []apijail.SecretRef{{Name: "registry"}}
		doc.Spec.Template.NodeSelector = map[string]string{"trusted": "yes"}
		must.Get(s.Services().Apply(doc, resolved))

		return &doc.Spec.Template
	}

	setLogin("first")

	spec := deploy("v1")
	contains(t, s.Nodes().Resolvers("db", spec, ""), "[node-2]")
	contains(t, s.converge("db"), "true")

	s.label("node-1", "trusted", "yes")
	contains(t, s.Nodes().Resolvers("db", spec, ""), "[node-2]")

	deploy(unpullable)
	s.run(1)
	contains(t, len(s.hosts[1].received.Logins[unpullable]), "1")
	s.run(10)

	config := setLogin("second")
	for _, h := range s.hosts {
		if shows(encode(h.received), config) != (h.name == "node-2") {
			t.Errorf("%s has %s", h.name, encode(h.received))
		}
	}
}

func TestSecret_losesAKeyIfItsUserIsAboutToChange(t *testing.T) {
	s := deployedWithSecret(t, 1)
	renamed := secretDoc("app", map[string]string{"renamed": "second-password"})

	contains(t, second(s.Secrets().Apply(renamed, "service/other")), "service/web would break")
	contains(t, must.Get(s.Secrets().Apply(renamed, "service/web")), "{true []}")
	s.run(10)

	contains(t, s.passwords("web"), "[first-password]")
	contains(t, must.Get(s.Secrets().Get("app")).Outdated, "[service/web]")
}

// An operator no longer trusts a node, and changes the password and the nodeSelector in one apply.
func TestSecret_waitsForTheDocumentOfItsUser(t *testing.T) {
	s := deployedWithSecret(t, 1)
	suspect := s.hostOf("web-0")

	for _, h := range s.hosts {
		if h != suspect {
			s.label(h.name, "trusted", "yes")
		}
	}

	checkSuspect := func() {
		for range 40 {
			s.run(1)

			if shows(encode(suspect.received), "second-password") {
				t.Fatalf("%s has got the new password", suspect.name)
			}
		}
	}

	must.Get(s.Secrets().Apply(secretDoc("app", map[string]string{"password": "second-password"}), "service/web"))
	checkSuspect()

	doc, image := s.Services().Stored("web")
	doc.Spec.Template.NodeSelector = map[string]string{"trusted": "yes"}
	must.Get(s.Services().Apply(&doc, image))
	checkSuspect()

	contains(t, s.converge("web"), "true")
	contains(t, s.passwords("web"), "[second-password]")
}

func TestSecrets_Check_needsThemStoredOrPlanned(t *testing.T) {
	s := simulate(1)
	planned := secretDoc("app", map[string]string{"password": "a"})

	var spec apijail.Spec
	withPassword(&spec)

	must.Do(s.Secrets().Check(&spec, []*apijail.Secret{planned}))
	contains(t, s.Secrets().Check(&spec, nil), "secret app does not exist")
}

func TestResolvers_sendNoLoginToANodeThatDoesNotFit(t *testing.T) {
	s := simulate(2)
	s.label("node-1", "zone", "private")

	spec := new(apijail.Spec)
	spec.ImagePullSecrets = []apijail.SecretRef{{Name: "login"}}
	selecting("zone", "private")(spec)

	contains(t, s.Nodes().Resolvers("app", spec, "node-1"), "[node-1]")
	contains(t, s.Nodes().Resolvers("app", spec, "node-2"), "[]")
}

func TestSecret_thatChangesGivesAJailANewGeneration(t *testing.T) {
	s := simulate(1)
	s.setPassword("first-password")
	must.Do(s.applyJail("app", "", withPassword))

	before := s.state.Standalone["app"].Generation
	s.setPassword("second-password")

	if s.state.Standalone["app"].Generation == before {
		t.Error("it keeps the old password")
	}
}
