package cli

import (
	"os"
	"strings"
	"testing"
)

// A site is a folder of documents, and the root of a host.
type site struct{ *fixture }

func newSite(t *testing.T) site {
	s := site{newFixture(t)}
	s.write("root/etc/hosts", "")

	return s
}

func (s site) declare(file, name, spec string) {
	s.write("site/"+file, "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: "+name+"}\nspec: {"+spec+"}\n")
}

func (s site) remove(file string) {
	if err := os.RemoveAll(s.dir + "/site/" + file); err != nil {
		s.t.Fatal(err)
	}
}

// expect runs a command on the host, and checks its exit code and parts of its output.
func (s site) expect(line string, code int, want ...string) string {
	s.t.Helper()

	args := strings.Fields(strings.ReplaceAll(line, " site", " "+s.dir+"/site"))
	if args[0] != "validate" {
		args = append(args, "--root", s.dir+"/root")
	}

	got, stdout, stderr := s.runReal(args...)

	for _, text := range append(want, "") {
		if got != code || !strings.Contains(stdout+stderr, text) {
			s.t.Fatalf("keel %s: exit %d, want %d and %q:\n%s%s", line, got, code, text, stdout, stderr)
		}
	}

	return stdout + stderr
}

// expectFile checks a file in /etc. An empty text means that the file is missing.
func (s site) expectFile(name, want string) {
	s.t.Helper()

	if got, _ := os.ReadFile(s.dir + "/root/etc/" + name); string(got) != want {
		s.t.Fatalf("/etc/%s: got %q, want %q", name, got, want)
	}
}

func fileSpec(name, params string) string {
	return "type: file, params: {path: /etc/" + name + ", " + params + "}"
}

func TestFolder_contentFilesAndVariables(t *testing.T) {
	s := newSite(t)
	s.write("root/etc/keel/facts.yaml", "{node: {labels: {role: web}}, vars: {port: '81'}}")
	s.write("site/web/files/a.yaml", "{{{ .Vars.port }} {{{{")
	s.write("site/web/files/b", `{{ .Vars.port | default "80" }} {{ .Vars.user | default "www" }} {{ default "x" .Node.Labels.zone }}`)
	s.declare("web/a.yaml", "a", fileSpec("a", "contentFile: files/a.yaml"))
	s.declare("web/b.yaml", "b", "nodeSelector: {matchLabels: {role: web}}, "+fileSpec("b", "templateFile: files/b"))

	s.expect("validate -f site", 0)
	s.expect("apply -f site", 0)
	s.expectFile("a", "{{{ .Vars.port }} {{{{")
	s.expectFile("b", "81 www x")
	s.expect("diff -f site/web/b.yaml", 0)
	s.expect("node facts Vars", 0, "port=81")

	for template, want := range map[string]string{"{{ .Vars.user }}": `no key "user"`, `{{ .Node.Name | default "x" }}`: "is not known"} {
		s.write("site/web/files/b", template)
		s.expect("apply -f site", 3, want)
	}
}

func TestFolder_refusesBadContentFiles(t *testing.T) {
	s := newSite(t)
	outside := s.write("outside", "secret")

	s.write("site/huge", strings.Repeat("x", 1<<20+1))
	s.write("site/binary", "a\x00b")
	s.write("site/latin1", "\xe4")
	s.write("site/text", "x")

	for name, target := range map[string]string{"absolute": outside, "relative": "../outside"} {
		if err := os.Symlink(target, s.dir+"/site/"+name); err != nil {
			t.Fatal(err)
		}
	}

	for name, want := range map[string]string{
		"missing":             "is missing",
		"huge":                "is larger than the limit",
		"binary":              "not UTF-8 text",
		"latin1":              "not UTF-8 text",
		"absolute":            "leads out of",
		"relative":            "leads out of",
		"../outside":          "below the directory",
		outside:               "below the directory",
		"text, content: text": "only one of",
	} {
		s.declare("a.yaml", "a", fileSpec("a", "mode: '0600', contentFile: "+name))
		s.expect("validate -f site", 3, "contentFile", want)
		s.expect("apply -f site", 3, want)
		s.expectFile("a", "")
	}

	// Like a document from an API server, a document from a pipe has no directory.
	t.Chdir(s.dir + "/site")

	s.in = strings.NewReader("{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: a}, spec: {" +
		fileSpec("a", "mode: '0600', contentFile: text") + "}}")
	s.expect("apply -f -", 3, "use content with a ConfigMap")
}

func TestFolder_validatesRolesSeparately(t *testing.T) {
	for selector, code := range map[string]int{
		"{matchLabels: {role: db}}":           0,
		"{matchLabels: {role: web}}":          3,
		"{matchLabels: {role: web, zone: a}}": 3,
		"{}":                                  3,
		"{matchExpressions: [{key: role, operator: NotIn, values: [web]}]}": 0,
	} {
		s := newSite(t)
		s.declare("a.yaml", "a", "nodeSelector: {matchLabels: {role: web}}, "+fileSpec("motd", "content: a"))
		s.declare("b.yaml", "b", "nodeSelector: "+selector+", "+fileSpec("motd", "content: b"))
		s.expect("validate -f site", code)
	}
}

func TestFolder_prunesADeletedDocument(t *testing.T) {
	s := newSite(t)
	s.declare("base/a.yaml", "a", "prune: true, "+fileSpec("a", "content: a"))
	s.declare("web/b.yaml", "b", "prune: true, "+fileSpec("b", "content: b"))
	s.declare("web/c.yaml", "c", fileSpec("c", "content: c"))
	s.expect("apply -f site", 0)
	s.expect("apply -f site/web/b.yaml", 0)
	s.remove("web")

	// A part of the folder says nothing about the rest, and a broken document may be the missing one.
	s.expect("apply -f site/base", 0)

	for broken, code := range map[string]int{"a: [": 2, "{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig}": 3} {
		s.write("site/broken.yaml", broken)

		if out := s.expect("apply -f site", code); strings.Contains(out, "no longer") {
			t.Errorf("got:\n%s", out)
		}

		s.expect("status --backend host", 14, "broken.yaml")
		s.expectFile("b", "b")
	}

	s.remove("broken.yaml")
	s.expect("diff -f site", 14, "prune /etc/b", "keel node prune c")
	s.expect("apply -f site", 0, "b: this NodeConfig is no longer in DIR/site", "keel node prune c")
	s.expectFile("b", "")
	s.expectFile("c", "c")
	s.expect("status --backend host", 0)

	s.expect("node prune --keep c", 0)

	if out := s.expect("apply -f site", 0); out != "unchanged a\n" {
		t.Errorf("got %q", out)
	}
}

func TestFolder_keepsTheObjectsOfARenamedDocument(t *testing.T) {
	s := newSite(t)

	for _, name := range []string{"old", "new"} {
		s.declare("a.yaml", name, "prune: true, "+fileSpec("a", "content: a"))
		s.expect("apply -f site", 0)
		s.expectFile("a", "a")
	}

	if out := s.expect("apply -f site", 0); out != "unchanged new\n" {
		t.Errorf("got %q", out)
	}
}

func TestFolder_dryRunLeavesTheDecisionToTheRealRun(t *testing.T) {
	s := newSite(t)
	s.declare("a.yaml", "a", "resources: [{type: command, params: {command: touch /done, creates: /done}}, "+
		"{type: line, params: {path: /etc/new, line: a}}, {"+fileSpec("b", "content: b, owner: redis")+"}]")

	if out := s.expect("apply --dry-run -f site", 0); strings.Count(out, "decided in the real run") != 2 || strings.Contains(out, "create:") {
		t.Errorf("got:\n%s", out)
	}
}

func TestFolder_dryRunDoesNotClearAFailure(t *testing.T) {
	s := newSite(t)
	s.declare("a.yaml", "a", fileSpec("a", "contentFile: text"))
	s.expect("apply -f site", 3)

	s.write("site/text", "a")

	if out := s.expect("apply --dry-run -f site", 0); strings.Contains(out, "keel status") {
		t.Errorf("got:\n%s", out)
	}

	s.expect("status --backend host", 14, "is missing")
}

func TestFolder_keepsADeletedDocumentWhoseSuccessorFails(t *testing.T) {
	s := newSite(t)
	s.declare("site.yaml", "news", "prune: true, reload: [nginx], "+fileSpec("news", "content: a"))
	s.declare("other.yaml", "other", "prune: true, "+fileSpec("other", "content: a"))
	s.expect("apply -f site --no-restart", 0)

	s.remove("other.yaml")
	s.declare("site.yaml", "press", "rollout: {}, reload: [nginx.service], "+fileSpec("hosts/press", "content: a"))
	s.expect("apply -f site", 16, "(press); to prune it anyway, run keel node prune news --root")
	s.expectFile("news", "a")
	s.expectFile("other", "a")

	s.expect("node prune other", 0)
	s.expectFile("other", "")
}

func TestFolder_keepsADeselectedDocumentWhoseSuccessorFails(t *testing.T) {
	old := "prune: true, reload: [nginx], " + fileSpec("news", "content: a")

	s := newSite(t)
	s.declare("a.yaml", "news", old)
	s.expect("apply -f site --no-restart", 0)

	s.write("facts.yaml", "node: {labels: {role: this}}")
	apply := "apply -f site --no-restart --facts " + s.dir + "/facts.yaml"

	s.declare("a.yaml", "news", "nodeSelector: {matchLabels: {role: other}}, "+old)
	s.declare("b.yaml", "press", "reload: [nginx], "+fileSpec("hosts/press", "content: a"))
	s.expect(apply, 16, "(press); to prune it anyway, run keel node prune news --root")
	s.expectFile("news", "a")

	s.declare("b.yaml", "press", "reload: [nginx], "+fileSpec("press", "content: a"))
	s.expect(apply, 0)
	s.expectFile("news", "")
}

func TestFolder_keepsADeletedDocumentWhoseSuccessorIsInvalid(t *testing.T) {
	for _, mistake := range []string{"reload: [nginx], interval: 1ms", "reloads: [nginx]", "reload: ['{{ .Node.Labels.missing }}']"} {
		t.Run(mistake, func(t *testing.T) {
			s := newSite(t)
			s.declare("site.yaml", "news", "prune: true, reload: [nginx], "+fileSpec("news", "content: a"))
			s.expect("apply -f site --no-restart", 0)

			s.declare("site.yaml", "press", mistake+", "+fileSpec("press", "content: a"))
			s.expect("apply -f site --no-restart", 3, "its possible replacement has succeeded (press)")
			s.expectFile("news", "a")
		})
	}
}

func TestValidate_skipsOtherKinds(t *testing.T) {
	s := newSite(t)

	for text, code := range map[string]int{
		"{apiVersion: node.k8s.io/v1, kind: RuntimeClass}":          0,
		"{apiVersion: v1, kind: Service}":                           0,
		"{apiVersion: v1, kind: Secret, sops: {}}":                  0,
		"{apiVersion: keel.tlspu.io/v1alpha1, kind: RolloutPolicy}": 0,
		"{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfg}":     3,
		"{apiVersion: v1, kind: NodeConfig}":                        3,
	} {
		s.write("site/object.yaml", text)
		s.expect("validate -f site", 3)
		s.expect("validate -f site --skip-other-kinds", code)
	}
}
