package nodeconfig

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

func nodeConfig(name, spec string) string {
	return "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: " + name + "}\nspec: {" + spec + "}\n"
}

// applyAll applies documents together, and returns their errors.
func (r recipeHost) applyAll(t *testing.T, texts ...string) (errs []error) {
	t.Helper()

	var docs []plugin.Doc
	for i, text := range texts {
		docs = append(docs, nodetest.Document(fmt.Sprint(i), text))
	}

	list, err := targets(t.Context(), r.Env, docs)
	if err != nil {
		t.Fatal(err)
	}

	for _, target := range list {
		errs = append(errs, drift.Ensure(t.Context(), target.(drift.Planner), drift.Options{}).Err)
	}

	return errs
}

const (
	writeConfig = `{name: config, type: file, params: {path: /etc/app, content: new}}`
	restartHere = `{type: restart}`
)

func TestRestart_standsInTheList(t *testing.T) {
	r := newRecipeHost(t)

	// The command needs the restart, and must cause no other.
	restarted := "grep -rqs 'restart a.service' " + r.Systemd.Dir
	doc := recipe(writeConfig, restartHere,
		`{name: use, type: command, params: {onChange: config, command: "`+restarted+`; echo once >>used"}}`,
		`{type: file, params: {path: /later, content: x}}`)

	r.apply(t, doc, "")
	r.expect(t, "/used", "once\n")

	if err := os.Remove(r.Env.Root + "/later"); err != nil {
		t.Fatal(err)
	}

	if result := r.ensure(t, doc); result.Err != nil || !result.Changed {
		t.Errorf("got %+v", result)
	}

	r.Restarts(t)
}

func TestRestart_isFollowedByAnAssertionThatHeldBefore(t *testing.T) {
	r := newRecipeHost(t)

	err := r.ensure(t, recipe(writeConfig, restartHere, `{type: assert, params: {command: "test ! -e etc/app"}}`)).Err
	if !strings.Contains(fmt.Sprint(err), "the status is 1 instead of 0") {
		t.Errorf("got %v", err)
	}
}

func TestRestart_isBlockedByAFailure(t *testing.T) {
	r := newRecipeHost(t)

	r.apply(t, recipe(writeConfig, `{type: assert, params: {command: "false"}}`, restartHere,
		`{type: file, params: {path: /later, content: x}}`), "the status is 1")
	r.expect(t, "/later", "")
}

func TestRestart_rejects(t *testing.T) {
	r := newRecipeHost(t)

	r.apply(t, recipe(restartHere, restartHere), "only once")
	r.apply(t, nodeConfig("one", "resources: ["+restartHere+"]"), "nothing to restart")
	r.apply(t, recipe(restartHere, `{type: file, params: {path: /etc/systemd/system/b.service, content: x}}`), "move the resource above")
}

func TestAssert_causesNoRestart(t *testing.T) {
	r := newRecipeHost(t)
	doc := recipe(`{type: assert, params: {command: test -e fixed}}`)

	r.apply(t, doc, "the status is 1")
	contract.Files("fixed", "")(t, r.Env.Root)

	if result := r.ensure(t, doc); result.Err != nil || result.Changed {
		t.Errorf("got %+v", result)
	}
}

func TestTrigger_survivesARename(t *testing.T) {
	r := newRecipeHost(t)

	r.apply(t, recipe(writeConfig, `{name: old, type: command, params: {onChange: config, command: "false"}}`), "exit status 1")
	r.apply(t, recipe(writeConfig, `{name: new, type: command, params: {onChange: config, command: echo once >>ran}}`), "")
	r.expect(t, "/ran", "once\n")
}

func TestSecrets_noOutputOfAnyCommand(t *testing.T) {
	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: s, namespace: n1}\nstringData: {key: hunter2}\n"

	for _, leak := range []string{
		`{type: command, params: {creates: /x, command: "tr h H <key; false"}}`,
		`{type: command, params: {unless: "tr h H <key >&2; exit 2", command: "true"}}`,
		`{type: assert, params: {command: "tr h H <key", equals: x}}`,
	} {
		doc := nodeConfig("one", `secrets: [{namespace: n1, name: s, as: s}], resources: [
  {type: file, params: {path: /key, content: "{{ .Secrets.s.key }}"}}, `+leak+`]`)

		r := newRecipeHost(t)
		err := r.applyAll(t, secret, doc)[0]
		r.expect(t, "/key", "hunter2")

		if err == nil || strings.Contains(err.Error(), "unter2") {
			t.Errorf("%s: got %v", leak, err)
		}
	}
}

func TestShellQuote_runsNothing(t *testing.T) {
	const data = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c, namespace: n1}\ndata: {v: \"it's $(touch ran)\"}\n"

	r := newRecipeHost(t)
	doc := nodeConfig("one", `configMaps: [{namespace: n1, name: c, as: c}], type: command,
  params: {creates: /out, command: "printf %s {{ shellQuote .ConfigMaps.c.v }} >out"}`)

	if err := r.applyAll(t, data, doc)[0]; err != nil {
		t.Fatal(err)
	}

	r.expect(t, "/out", "it's $(touch ran)")
}

func TestItems(t *testing.T) {
	r := newRecipeHost(t)
	contract.Files("has/a", "", "has/c", "", "etc/app.toml", "version = 3\n", "usr/lib/systemd/system/b.timer", "")(t, r.Env.Root)

	r.apply(t, recipe(
		`{name: each, type: file, items: [a, b, c], when: '{{ hasFile (print "/has/" .Item) }}',
  params: {path: "/{{ .Item }}", content: "{{ .Item }}"}}`,
		`{name: after, type: command, params: {onChange: each, command: cat a c >>both}}`,
		`{type: file, params: {path: /has-all, content: '{{ hasUnit "b.timer" }} {{ hasUnit "b" }}
  {{ hasSetting "/etc/app.toml" "version = 3" }} {{ hasSetting "/etc/none.toml" "version = 3" }}'}}`,
	), "")

	r.expect(t, "/both", "ac")
	r.expect(t, "/b", "")
	r.expect(t, "/has-all", "true false true false")

	r.apply(t, recipe(`{type: file, items: [a, b], params: {path: /same, content: x}}`), "both manage /same")
	r.apply(t, recipe(`{type: file, params: {path: /x, content: "{{ .Item }}"}}`), "there is no .Item")
}

func TestArchives_doNotOverwriteEachOther(t *testing.T) {
	r := newRecipeHost(t)
	served := t.TempDir()

	server := httptest.NewServer(http.FileServer(http.Dir(served)))
	defer server.Close()

	unpack := func(name string) string {
		script := `cd "$0"; echo "$1" >tool; tar -cf "$1" tool`
		if out, err := exec.Command("sh", "-ec", script, served, name).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}

		archive, _ := os.ReadFile(served + "/" + name) // otherwise the checksum is wrong

		return nodeConfig(name, fmt.Sprintf(`type: download, params: {url: "%s/%s", sha256: "%x", path: /opt, unpack: "true"}`,
			server.URL, name, sha256.Sum256(archive)))
	}

	errs := r.applyAll(t, unpack("a"), unpack("b"))
	if errs[0] != nil || !strings.Contains(fmt.Sprint(errs[1]), "/opt/tool belongs to an archive of the NodeConfig a") {
		t.Errorf("got %v", errs)
	}

	r.expect(t, "/opt/tool", "a\n")
}

// While two NodeConfigs wait for an update slot to change or drop what they share, neither may be in conflict.
func TestRetaining_keepsSharing(t *testing.T) {
	r := newRecipeHost(t)

	config := func(name, path, content string) *Config {
		spec := fmt.Sprintf("rollout: {}, type: file, params: {path: %s, content: %s}", path, content)
		return New(name, nodetest.Read(nodeConfig(name, spec)), r.Env.Handlers).Unrendered()
	}

	enforced, err := config("b", "/shared", "old").Revision()
	if err != nil {
		t.Fatal(err)
	}

	for _, pair := range [][]*Config{
		{config("a", "/shared", "new"), config("b", "/shared", "new")},
		{config("a", "/shared", "old"), config("b", "/other", "old")},
		{config("a", "/shared", "new"), config("b", "/other", "old")},
	} {
		applier, err := OpenApplier(r.Env)
		if err != nil {
			t.Fatal(err)
		}

		applier.Claims.Set("a", pair[0].Claimant())
		applier.Claims.Set("b", pair[1].Retaining(enforced, r.Env.Handlers).Claimant())

		if err := applier.Claims.Conflict("b"); err != nil {
			t.Error(err)
		}
	}
}
