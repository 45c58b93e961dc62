package nodeconfig

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/nodetest"
)

const (
	withSecret = "secrets: [{namespace: a, name: s, as: s}], "
	secretFile = `{name: key, type: file, params: {path: /key, content: "x{{ .Secrets.s.key }}"}}`
	publicFile = `{name: motd, type: file, params: {path: /motd, content: hello}}`
)

func secretDocument(value string) *DataDocument {
	text := "{apiVersion: v1, kind: Secret, metadata: {namespace: a, name: s}, stringData: {key: " + value + "}}"
	return NewDataDocument("secret.yaml", nodetest.Read(text))
}

// resolve renders a document with the Secret a/s, whose key has the given value.
func (r recipeHost) resolve(doc, value string) *Config {
	in := Inputs{Find: Index([]*DataDocument{secretDocument(value)}).Find}
	return New("one.yaml", nodetest.Read(doc), r.Env.Handlers).Resolve(in, r.Env.Handlers)
}

func TestResolve_keepsSecretsOutOfWhatIsShown(t *testing.T) {
	r := newRecipeHost(t)

	for spec, want := range map[string]string{
		`type: file, params: {path: /a, content: "%s"}`:                "<nil>",
		`type: file, params: {path: /a, content: a}, services: ["%s"]`: "unit names appear",
		`type: file, params: {path: /a, content: a}, reload: ["%s"]`:   "unit names appear",
		`type: file, params: {path: /a, content: a, owner: "%s"}`:      "owner: must not come from a Secret",
		`type: file, params: {path: "/%s", content: a}`:                "the name of the managed resource",
		`type: file, params: {path: /a, contentBase64: "!%s"}`:         "the value is not shown",
	} {
		c := r.resolve(nodeConfig("one", withSecret+fmt.Sprintf(spec, "{{ .Secrets.s.key }}")), "hunter2")
		if got := fmt.Sprint(c.Err, c.claims); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %s, want %q", spec, got, want)
		}
	}
}

// A digest is published, and would let anybody test guesses.
func TestResolve_digestsNoSecretValue(t *testing.T) {
	r := newRecipeHost(t)
	doc := nodeConfig("one", withSecret+"resources: ["+secretFile+"]")

	a, b := r.resolve(doc, "hunter2"), r.resolve(doc, "hunter3")
	if a.Digest != b.Digest || a.inputs != b.inputs || a.Secrets == b.Secrets {
		t.Errorf("got the digests %s and %s; the change is noticed: %t", a.Digest, b.Digest, a.Secrets != b.Secrets)
	}
}

func TestResolve_secrecySurvivesInARevision(t *testing.T) {
	const (
		marked  = `one, annotations: {` + v1alpha1.SensitiveAnnotation + `: "true"}`
		literal = `resources: [{name: key, type: file, params: {path: /key, content: xhunter2}}]`
		rest    = ", services: [a.service], reload: [b.service], rollout: {}"
	)

	r := newRecipeHost(t)

	for doc, secret := range map[string]bool{
		nodeConfig("one", literal+rest):                                  false,
		nodeConfig(marked, literal+rest):                                 true,
		nodeConfig("one", withSecret+"resources: ["+secretFile+"]"+rest): true,
	} {
		current := r.resolve(doc, "hunter2")
		revision := revisionOf(t, current)

		restored, err := new(Config).At(revision)
		if err != nil {
			t.Fatal(err)
		}

		for _, c := range []*Config{current, restored} {
			for what, got := range map[string]bool{
				"the NodeConfig": c.Sensitive(),
				"the resource":   c.secretResources["key"],
				"the value":      slices.Contains(c.Hidden, "xhunter2"),
				"the logs":       len(c.Claimant().SensitiveUnits) == 2,
			} {
				if got != secret {
					t.Errorf("%s: secret = %t, restored = %t in\n%s", what, got, c == restored, doc)
				}
			}
		}

		revision.Content.Sensitive = !secret
		if _, err := current.At(revision); err == nil {
			t.Error("an altered revision is accepted")
		}
	}
}

func revisionOf(t *testing.T, c *Config) *Revision {
	t.Helper()

	if c.Err != nil {
		t.Fatal(c.Err)
	}

	revision, err := c.Revision()
	if err != nil {
		t.Fatal(err)
	}

	return revision
}

func TestRevision_keepsOnlySecretsInUse(t *testing.T) {
	r := newRecipeHost(t)
	revision := func(spec string) *Revision {
		return revisionOf(t, r.resolve(nodeConfig("one", withSecret+"rollout: {}, "+spec), "hunter2"))
	}

	if hidden := revision("resources: [" + publicFile + "]").Content.Hidden; hidden != nil {
		t.Errorf("an unused Secret is stored: %q", hidden)
	}
}

// The Secret may have come without a rollout, so that only the inventory knows of it.
func TestHost_RemovesSecret(t *testing.T) {
	r := newRecipeHost(t)
	applier := r.open(t)
	config := func(spec string) *Config { return r.resolve(nodeConfig("one", withSecret+spec), "hunter2") }

	before := config("resources: [" + secretFile + ", " + publicFile + "]")
	if res := drift.Ensure(t.Context(), applier.Target("one", before), drift.Options{}); res.Err != nil {
		t.Fatal(res.Err)
	}

	for next, want := range map[string]bool{
		"resources: [" + publicFile + "]":                  false,
		"prune: true, resources: [" + secretFile + "]":     false,
		"prune: true, resources: [" + publicFile + "]":     true,
		"type: file, params: {path: /key, ensure: absent}": true,
	} {
		if got := applier.RemovesSecret(config(next)); got != want {
			t.Errorf("%s: removes a secret = %t", next, got)
		}
	}
}

func TestResolve_hidesTheValuesOfEachSecret(t *testing.T) {
	const spec = "secrets: [{namespace: a, name: s, as: s}, {namespace: a, name: t, as: t}], " +
		"type: file, params: {path: /a, content: a}"

	second := secretDocument("hunter3")
	second.Data.Name = "t"

	handlers := newRecipeHost(t).Env.Handlers
	in := Inputs{Find: Index([]*DataDocument{secretDocument("hunter2"), second}).Find}
	c := New("one.yaml", nodetest.Read(nodeConfig("one", spec)), handlers).Resolve(in, handlers)

	if !slices.Equal(c.Hidden, []string{"hunter2", "hunter3"}) || !c.secretResources[""] {
		t.Errorf("got %q, %v, %v", c.Hidden, c.secretResources, c.Err)
	}
}
