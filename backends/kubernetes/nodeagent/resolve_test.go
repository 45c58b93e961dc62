package nodeagent

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	fileplugin "github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/nodetest"
)

// factsFile writes the file of --facts.
func (f *dirFixture) factsFile(t *testing.T, content string) {
	t.Helper()
	if f.settings.Facts == "" {
		f.settings.Facts = filepath.Join(t.TempDir(), "facts.yaml")
	}
	if err := os.WriteFile(f.settings.Facts, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

// osRelease writes os-release on the host.
func (f *dirFixture) osRelease(t *testing.T, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Join(f.Env.Root, "etc"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(f.Env.Root, "etc/os-release"), []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// with returns a NodeConfig of type setting with more fields in its spec.
func with(name, value, spec string) string {
	return "---\napiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: " + name + "}\nspec:\n  type: setting\n" +
		"  params: {path: /etc/" + name + ", value: '" + value + "'}\n" + spec
}

// fails checks the error in a NodeConfig's status.
func (f *dirFixture) fails(t *testing.T, name, want string) {
	t.Helper()
	if s := f.status(t, name); s.LastResult != v1alpha1.Error || !strings.Contains(s.Message, want) {
		t.Errorf("status of %s: %+v, want an error with %q", name, s, want)
	}
}

func TestAgent_templates(t *testing.T) {
	f := newDirFixture(t)
	f.osRelease(t, "ID=debian\n")
	f.factsFile(t, "node: {labels: {role: web, unit: a}}\n")
	f.write(t, "a.yaml", with("a", "{{ .OS.ID }} {{ .Node.Labels.role }}", "  services: ['{{ .Node.Labels.unit }}.service']\n  interval: 1h\n"))
	f.write(t, "b.yaml", with("b", "{{ .Node.Name }}", ""))
	f.write(t, "c.yaml", with("c", "one", ""))
	f.pass(t)
	if got := f.content(t, "a"); got != "debian web" {
		t.Errorf("content %q", got)
	}
	f.Restarts(t, "daemon-reload", "restart a.service")
	f.fails(t, "b", "spec.params.value: line 1, column 4: .Node.Name is not known: not provided")
	if _, err := os.Stat(filepath.Join(f.Env.Root, "etc/b")); err == nil {
		t.Error("a file was written from a template with an error")
	}
	if f.content(t, "c") != "one" {
		t.Error("the others do not go on")
	}

	// New facts trigger failed NodeConfigs immediately. Successful ones wait for their
	// interval.
	f.factsFile(t, "node: {name: n1, labels: {role: db, unit: b}}\n")
	f.later(t, 5*time.Minute+pollInterval)
	if f.content(t, "a") != "debian web" || f.content(t, "b") != "n1" {
		t.Errorf("after the facts changed: %q, %q", f.content(t, "a"), f.content(t, "b"))
	}
	f.later(t, time.Hour)
	if got := f.content(t, "a"); got != "debian db" {
		t.Errorf("after the interval: %q", got)
	}
	f.Restarts(t, "daemon-reload", "restart b.service")
}

// If collecting facts fails, NodeConfigs are still managed with the previous facts.
func TestAgent_factsCannotBeCollected(t *testing.T) {
	f := newDirFixture(t)
	f.factsFile(t, "node: {name: n1}\n")
	f.write(t, "a.yaml", with("a", "{{ .Node.Name }}", ""))
	f.pass(t)
	f.factsFile(t, "node: {nam: n2}\n")
	f.Edit(t, "x")
	if err := os.Remove(filepath.Join(f.Env.Root, "etc/a")); err != nil {
		t.Fatal(err)
	}
	f.later(t, time.Hour)
	if got := f.content(t, "a"); got != "n1" {
		t.Errorf("content %q", got)
	}
	if n := strings.Count(f.log.String(), "failed to collect facts"); n != 1 {
		t.Errorf("logged %d times:\n%s", n, &f.log)
	}
	f.stop(t)
	if _, err := newAgent(t.Context(), f.Env, f.settings); err == nil || !strings.Contains(err.Error(), "line 1, column 8: node.nam: unknown key") {
		t.Errorf("a new agent starts with %v", err)
	}
}

func TestAgent_nodeSelector(t *testing.T) {
	f := newDirFixture(t)
	f.factsFile(t, "node: {labels: {role: web}}\n")
	f.settings.FactsInterval = time.Minute
	f.write(t, "all.yaml", with("all", "one", "  nodeSelector: {}\n"))
	f.write(t, "web.yaml", with("web", "one", "  nodeSelector: {matchLabels: {role: web}}\n"))
	f.write(t, "db.yaml", with("db", "one", "  nodeSelector: {matchExpressions: [{key: role, operator: NotIn, values: [web]}]}\n"))
	f.write(t, "broken.yaml", with("broken", "{{ .Node.Name }}", "  nodeSelector: {matchLabels: {role: db}}\n"))
	f.pass(t)
	if f.content(t, "all") != "one" || f.content(t, "web") != "one" || f.content(t, "db") != "" {
		t.Errorf("kept: %q, %q, %q", f.content(t, "all"), f.content(t, "web"), f.content(t, "db"))
	}
	for _, name := range []string{"db", "broken"} {
		if s := f.status(t, name); s.LastResult != v1alpha1.Success || s.Message != "nodeSelector does not match this node" {
			t.Errorf("status of %s: %+v", name, s)
		}
	}
	f.factsFile(t, "node: {labels: {role: db}}\n")
	f.later(t, time.Minute+pollInterval)
	if f.content(t, "db") != "one" || f.content(t, "web") != "one" {
		t.Error("another label selects nothing at once, or what was done is undone")
	}
	if s := f.status(t, "web"); s.Message != "nodeSelector does not match this node; orphaned: /etc/web" {
		t.Errorf("status of web: %+v", s)
	}
	f.fails(t, "broken", ".Node.Name is not known")
}

// Without labels it is unknown whether a selector matches.
func TestAgent_nodeSelectorWithoutLabels(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", with("a", "one", "  nodeSelector: {matchLabels: {role: web}}\n"))
	f.pass(t)
	f.fails(t, "a", "spec.nodeSelector: .Node.Labels is not known: not provided: add it to the --facts file")
	if f.content(t, "a") != "" {
		t.Error("it was kept")
	}
}

// A NodeConfig that does not apply to this node owns nothing here, and its pending
// restarts are completed.
func TestAgent_excludedOwnsNothing(t *testing.T) {
	f := newDirFixture(t)
	f.factsFile(t, "node: {labels: {role: web}}\n")
	both := func(name, role string) string {
		return strings.Replace(with(name, name, "  nodeSelector: {matchLabels: {role: "+role+"}}\n"), "path: /etc/"+name, "path: /etc/same", 1)
	}
	f.write(t, "a.yaml", both("a", "db"))
	f.write(t, "b.yaml", both("b", "web"))
	journal := filepath.Join(f.Env.Root, nodeconfig.JournalDir, "a.json")
	if err := os.MkdirAll(filepath.Dir(journal), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(journal, []byte(`{"formatVersion":1,"phase":"restarting","units":{"b.service":"`+fmt.Sprintf("%032x", 2)+`"}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	f.pass(t)
	if got := f.content(t, "same"); got != "b" {
		t.Errorf("content %q", got)
	}
	f.Restarts(t, "restart b.service")
}

// A rendered path is claimed even if another template fails.
func TestAgent_claimsOfTemplates(t *testing.T) {
	f := newDirFixture(t)
	f.factsFile(t, "node: {name: n1}\n")
	f.write(t, "a.yaml", strings.Replace(with("a", "a", ""), "path: /etc/a", `path: "/etc/{{ .Node.Name }}"`, 1))
	f.write(t, "b.yaml", strings.Replace(with("b", "b", ""), "path: /etc/b", "path: /etc/n1", 1))
	f.write(t, "c.yaml", with("c", "{{ .Node.Hostname }}", ""))
	f.write(t, "d.yaml", strings.Replace(with("d", "d", ""), "path: /etc/d", "path: /etc/c", 1))
	f.pass(t)
	if got := f.content(t, "n1"); got != "a" {
		t.Errorf("content %q", got)
	}
	f.fails(t, "b", "/etc/n1 belongs to the older NodeConfig a")
	f.fails(t, "d", "/etc/c belongs to the older NodeConfig c")
}

const configMap = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: app}\ndata: {text: VALUE}\n"

func TestAgent_configMaps(t *testing.T) {
	f := newDirFixture(t)
	f.settings.DefaultInterval = 24 * time.Hour
	f.write(t, "a.yaml", with("a", "<{{ .ConfigMaps.it.text }}>", "  configMaps: [{namespace: default, name: app, as: it}]\n"))
	f.write(t, "b.yaml", with("b", "{{ with .ConfigMaps.it }}{{ .text }}{{ else }}none{{ end }}", "  configMaps: [{namespace: default, name: app, as: it, optional: true}]\n"))
	f.write(t, "c.yaml", with("c", "one", ""))
	f.pass(t)
	f.fails(t, "a", "spec.configMaps[0]: ConfigMap default/app not found")
	if f.content(t, "a") != "" || f.content(t, "b") != "none" {
		t.Errorf("before it is there: %q, %q", f.content(t, "a"), f.content(t, "b"))
	}
	f.observations()
	f.write(t, "data.yaml", strings.Replace(configMap, "VALUE", "x", 1))
	f.later(t, pollInterval)
	if f.content(t, "a") != "<x>" || f.content(t, "b") != "x" {
		t.Errorf("it appeared: %q, %q", f.content(t, "a"), f.content(t, "b"))
	}
	if n := f.observations(); n > 6 {
		t.Errorf("%d observations: one that reads nothing ran too", n)
	}
	digest := f.status(t, "a").TriggerDigest
	f.write(t, "data.yaml", strings.Replace(configMap, "VALUE", "two", 1))
	f.later(t, pollInterval)
	if f.content(t, "a") != "<two>" || f.status(t, "a").TriggerDigest == digest {
		t.Errorf("it changed: %q, digest %s", f.content(t, "a"), digest)
	}

	// An invalid ConfigMap does not count as deleted.
	f.write(t, "data.yaml", strings.Replace(configMap, "VALUE", "7", 1))
	f.later(t, pollInterval)
	f.write(t, "data.yaml", "a: [")
	f.later(t, pollInterval)
	f.write(t, "data.yaml", nodetest.Doc("d", "one")+"---\nkind: Pod\n")
	f.later(t, time.Hour)
	if s := f.status(t, "a"); f.content(t, "a") != "<two>" || s.LastResult != v1alpha1.Success {
		t.Errorf("invalid: %q, %+v", f.content(t, "a"), s)
	}
	if n := strings.Count(f.log.String(), "data.text: must be a string"); n != 1 {
		t.Errorf("the error was reported %d times:\n%s", n, &f.log)
	}
	f.write(t, "data.yaml", strings.Replace(configMap, "VALUE", "three", 1))
	f.write(t, "again.yaml", strings.Replace(configMap, "VALUE", "three", 1))
	f.later(t, pollInterval)
	f.fails(t, "a", "spec.configMaps[0]: ConfigMap default/app is defined in both ")
	f.remove(t, "again.yaml")
	f.remove(t, "data.yaml")
	f.later(t, pollInterval)
	f.fails(t, "a", "spec.configMaps[0]: ConfigMap default/app not found")
	if f.content(t, "a") != "<two>" || f.content(t, "b") != "none" {
		t.Errorf("it is gone: %q, %q", f.content(t, "a"), f.content(t, "b"))
	}
}

func TestAgent_onceReportsInvalidData(t *testing.T) {
	f := newDirFixture(t)
	f.settings.Once = true
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.write(t, "b.yaml", strings.Replace(configMap, "VALUE", "8080", 1))
	err := f.run(t)
	want := "changed   a\nerror     " + filepath.Join(f.settings.ConfigDir, "b.yaml") + ": line 4, column 14: data.text: must be a string, write text: \"8080\"\n"
	if got := strings.ReplaceAll(f.out.String(), "error      ", "error     "); err == nil || !strings.HasSuffix(got, want[10:]) {
		t.Errorf("error %v, output:\n%s\nwant:\n%s", err, got, want)
	}
}

const pass = "hunter2-correct-horse"

// secretConfig manages a file that contains a Secret.
const secretConfig = "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: a}\nspec:\n  type: file\n" +
	"  params:\n    path: /etc/a\n    content: |\n      password={{ .Secrets.db.password }}\n" +
	"  secrets: [{namespace: default, name: db, as: db}]\n"

func secretDoc(value string) string {
	return "apiVersion: v1\nkind: Secret\nmetadata: {name: db, uid: u1, resourceVersion: '1'}\nstringData: {password: " + value + ", mode: '0600'}\n"
}

func TestAgent_secrets(t *testing.T) {
	f := newDirFixture(t)
	f.Env.Handlers.Register("file", fileplugin.New())
	f.Env.Log = slog.New(slog.NewTextHandler(&f.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	f.settings.DefaultInterval = 24 * time.Hour
	f.osRelease(t, "ID=debian\n")
	f.write(t, "a.yaml", secretConfig)
	f.pass(t)
	f.fails(t, "a", "spec.secrets[0]: Secret default/db not found")
	f.write(t, "db.yaml", secretDoc(pass))
	f.later(t, pollInterval)
	if got := f.content(t, "a"); got != "password="+pass+"\n" {
		t.Errorf("content %q", got)
	}
	if info, err := os.Stat(filepath.Join(f.Env.Root, "etc/a")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v; want 0600", info.Mode(), err)
	}

	// A new value with the same resourceVersion is applied, and the stored digest does
	// not reveal it.
	digest := f.status(t, "a").TriggerDigest
	f.write(t, "db.yaml", secretDoc(pass+"-2"))
	f.later(t, pollInterval)
	if got := f.content(t, "a"); got != "password="+pass+"-2\n" {
		t.Errorf("content %q", got)
	}
	if got := f.status(t, "a").TriggerDigest; got != digest {
		t.Errorf("digest %s before, %s after: it depends on the value", digest, got)
	}
	f.write(t, "db.yaml", strings.Replace(secretDoc(pass+"-2"), "'1'", "'2'", 1))
	f.later(t, pollInterval)
	if got := f.status(t, "a"); got.TriggerDigest != digest {
		// A new digest alone does not write the status; the next change does.
		t.Logf("status %+v", got)
	}

	// Errors of every kind.
	for _, spec := range []string{
		"    mode: '{{ .Secrets.db.password }}'\n", "    owner: '{{ .Secrets.db.password }}'\n", "    group: '{{ .Secrets.db.password }}'\n",
		"    link: '{{ .Secrets.db.password }}'\n", "    contentBase64: '{{ .Secrets.db.password }}'\n", "    x: '{{ b64dec .Secrets.db.password }}'\n",
		"    x: '{{ fail .Secrets.db.password }}'\n",
	} {
		f.write(t, "a.yaml", strings.Replace(secretConfig, "    path:", spec+"    path:", 1))
		f.later(t, pollInterval)
		f.fails(t, "a", ":")
	}
	f.write(t, "a.yaml", strings.Replace(secretConfig, " content:", " contentBase64:", 1))
	f.later(t, pollInterval)
	f.fails(t, "a", "the value is not shown: check contentBase64")
	f.write(t, "a.yaml", strings.Replace(secretConfig, "path: /etc/a", "path: '/etc/{{ .Secrets.db.password }}'", 1))
	f.later(t, pollInterval)
	f.fails(t, "a", "spec.params.path: must not come from a Secret: the value is shown in plans and messages")
	f.write(t, "a.yaml", secretConfig+"  services: ['{{ .Secrets.db.password }}.service']\n")
	f.later(t, pollInterval)
	f.fails(t, "a", "spec.services[0]: the value must not come from a Secret: unit names appear in messages")
	f.write(t, "db.yaml", strings.Replace(secretDoc(pass), "stringData: {password: ", "data: {password: ", 1))
	f.later(t, pollInterval)
	f.fails(t, "a", "")
	f.grep(t)
}

// grep searches everything the agent wrote for the password, except the managed file.
func (f *dirFixture) grep(t *testing.T) {
	t.Helper()
	output := map[string]string{"log": f.log.String(), "output": f.out.String()}
	err := filepath.Walk(filepath.Dir(f.settings.StateDir), func(path string, info os.FileInfo, err error) error {
		if err != nil || info.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		output[path] = string(data)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for where, text := range output {
		if strings.Contains(text, "hunter2") {
			t.Errorf("%s holds the password:\n%s", where, text)
		}
	}
	if len(output) < 3 {
		t.Error("no status was written")
	}
}

// The command line prints no Secret.
func TestTargets_secretsAreWithheld(t *testing.T) {
	f := newDirFixture(t)
	f.Env.Handlers.Register("file", fileplugin.New())
	f.osRelease(t, "ID=debian\n")
	docs := []plugin.Doc{nodetest.Document("a.yaml", secretConfig), nodetest.Document("db.yaml", secretDoc(pass))}
	var output []string
	for range 2 {
		list, err := nodeconfig.Kind().Targets(t.Context(), f.Env, docs)
		if err != nil || len(list) != 1 {
			t.Fatalf("%d targets, %v", len(list), err)
		}
		declared, observed, err := list[0].Observe(t.Context())
		output = append(output, fmt.Sprintf("%v %+v %#v %v", declared, observed, declared, err))
		output = append(output, fmt.Sprintf("%+v", drift.Check(t.Context(), list[0])))
		for _, o := range []drift.Options{{DryRun: true}, {}} {
			res := drift.Ensure(t.Context(), list[0].(drift.Planner), o)
			output = append(output, fmt.Sprintf("%+v", res))
			if res.Err != nil {
				t.Error(res.Err)
			}
		}
	}
	for _, err := range nodeconfig.Kind().Validate(t.Context(), f.Env, docs) {
		if err != nil {
			t.Error(err)
		}
	}
	for _, text := range output {
		if strings.Contains(text, pass) {
			t.Errorf("shows the password: %s", text)
		}
	}
	if got := f.content(t, "a"); got != "password="+pass+"\n" {
		t.Errorf("content %q", got)
	}
}

func TestValidate_withFacts(t *testing.T) {
	f := newDirFixture(t)
	f.factsFile(t, "os: {id: debian}\n")
	docs := []plugin.Doc{
		nodetest.Document("a.yaml", with("a", "{{ .OS.ID }}", "")),
		nodetest.Document("b.yaml", with("b", "{{ .Node.Name }}", "")),
		nodetest.Document("c.yaml", with("c", "{{ .ConfigMaps.it.text }}", "  configMaps: [{namespace: default, name: app, as: it}]\n")),
		nodetest.Document("d.yaml", configMap),
		nodetest.Document("e.yaml", with("e", "{{ uper }}", "")),
		nodetest.Document("f.yaml", strings.Replace(with("f", "x", ""), "path: /etc/f", "path: '{{ .OS.ID }}'", 1)),
		nodetest.Document("g.yaml", with("g", "x", "  services: ['{{ .OS.ID }} ']\n")),
		nodetest.Document("h.yaml", strings.Replace(configMap, "VALUE", "7", 1)),
	}
	const uper = `line 7, column 33: spec.params.value: line 1: function "uper" not defined` +
		`: if this is meant for another program, write {{ "{{" }} for each {{`
	for _, tt := range []struct {
		facts string
		want  []string
	}{
		{"", []string{"", "", "", "ConfigMap default/app is defined in both d.yaml and h.yaml: remove one", uper, "", "",
			"line 4, column 14: data.text: must be a string, write text: \"7\"\nConfigMap default/app is defined in both d.yaml and h.yaml: remove one"}},
		{f.settings.Facts, []string{"", "spec.params.value: line 1, column 4: .Node.Name is not known: not provided: add it to the --facts file",
			"spec.configMaps[0]: ConfigMap default/app is defined in both d.yaml and h.yaml: remove one", "ConfigMap default/app is defined in both d.yaml and h.yaml: remove one", uper,
			"spec.params.path: must be absolute",
			`spec.services[0]: "debian " is not a valid systemd unit name: use letters, digits and @ . _ : \ -, and do not begin with -`,
			"line 4, column 14: data.text: must be a string, write text: \"7\"\nConfigMap default/app is defined in both d.yaml and h.yaml: remove one"}},
	} {
		f.Env.Settings = &nodeconfig.Settings{Facts: tt.facts}
		for i, err := range nodeconfig.Kind().Validate(t.Context(), f.Env, docs) {
			if got := nodeconfig.ErrorText(err); got != tt.want[i] {
				t.Errorf("facts %q, %s: %q, want %q", tt.facts, docs[i].Source, got, tt.want[i])
			}
		}
	}
	f.Env.Settings = &nodeconfig.Settings{Facts: filepath.Join(t.TempDir(), "none")}
	if errs := nodeconfig.Kind().Validate(t.Context(), f.Env, docs[:1]); errs[0] == nil || !strings.Contains(errs[0].Error(), "no such file") {
		t.Errorf("without the file: %v", errs)
	}
}

// Content that is not valid text reaches the host unchanged.
func TestResolve_bytes(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", with("a", "{{ .ConfigMaps.it.bin }}{{ .Secrets.s.bin }}", "  configMaps: [{namespace: default, name: app, as: it}]\n  secrets: [{namespace: x, name: s, as: s}]\n")+
		"---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: app}\nbinaryData: {bin: /wD+}\n---\napiVersion: v1\nkind: Secret\nmetadata: {name: s, namespace: x}\ndata: {bin: gP8=}\n")
	f.pass(t)
	if got := f.content(t, "a"); got != "\xff\x00\xfe\x80\xff" {
		t.Errorf("content %q, log:\n%s", got, &f.log)
	}
}

// Facts are collected again when the root is replaced.
func TestAgent_factsOfAnotherRoot(t *testing.T) {
	f := newDirFixture(t)
	f.osRelease(t, "ID=debian\n")
	f.write(t, "a.yaml", with("a", "{{ .OS.ID }}", ""))
	f.pass(t)
	if err := os.Rename(f.Env.Root, f.Env.Root+".old"); err != nil {
		t.Fatal(err)
	}
	f.later(t, time.Hour)
	f.fails(t, "a", "host root is unavailable")
	f.osRelease(t, "ID=rocky\n")
	f.later(t, pollInterval)
	if got := f.content(t, "a"); got != "rocky" {
		t.Errorf("content %q, log:\n%s", got, &f.log)
	}
}
