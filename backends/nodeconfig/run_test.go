package nodeconfig

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/plugins/download"
	"github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/plugins/packages"
	"github.com/tlspu/keel/plugins/service"
	"github.com/tlspu/keel/plugins/shell"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

// recipeHost is a Debian root with real handlers and a fake systemd. Scripts run with the root
// as their working directory.
type recipeHost struct{ *fixture }

func openRecipeHost(t testing.TB, dir string) recipeHost {
	f := &fixture{&nodetest.Fixture{Handler: nodetest.NewSetting(), Systemd: systemdOf(dir)}}
	f.Env = plugin.Env{Root: dir, Handlers: nodetest.Handlers(f.Handler), Log: nodetest.Log(t), Now: time.Now}
	unowned := func(_ context.Context, _ handler.Request, files []string) ([]string, error) { return files, nil }
	for _, h := range []handler.Handler{file.New(), file.NewLine(), file.NewDirectory(unowned), shell.New(), download.New(), file.Keys{}, file.NewBlock(), file.Link{}, file.Permissions{}, shell.Assert{}, service.Restart{}} {
		f.Env.Handlers.Register(h.Name(), h)
	}
	f.Env.Run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if c.Argv[0] != "sh" {
			return f.Systemd.Run(ctx, c)
		}
		c.Argv, c.Unit = append([]string{"sh", "-ec", `cd "$0"; exec "$@"`, dir}, c.Argv...), ""
		return command.Exec{}.Run(ctx, c)
	})
	return recipeHost{f}
}

func setUpRecipeHost(t testing.TB, dir string) {
	contract.Files("etc/os-release", "ID=debian\n", "etc/passwd", "")(t, dir)
	systemdOf(dir).Add(t, "a.service", contract.SystemdUnit{Type: "simple"})
}

func newRecipeHost(t testing.TB) recipeHost {
	dir := t.TempDir()
	setUpRecipeHost(t, dir)
	return openRecipeHost(t, dir)
}

func recipe(resources ...string) string {
	return "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: one}\nspec:\n  services: [a.service]\n  resources: [" + strings.Join(resources, ", ") + "]\n"
}

// apply expects success and one restart, or wantErr and none.
func (r recipeHost) apply(t *testing.T, doc, wantErr string) {
	t.Helper()
	if err := r.ensure(t, doc).Err; (err == nil) != (wantErr == "") || !strings.Contains(fmt.Sprint(err), wantErr) {
		t.Fatalf("got %v, want %q", err, wantErr)
	}
	if wantErr == "" {
		r.Restarts(t, "daemon-reload", "restart a.service")
		if res := r.ensure(t, doc); res.Err != nil || res.Changed {
			t.Errorf("second pass: changed %t, error %v", res.Changed, res.Err)
		}
	}
	r.Restarts(t)
}

// expect checks the content of a file; "" stands for a missing one.
func (r recipeHost) expect(t testing.TB, name, want string) {
	t.Helper()
	if got, _ := os.ReadFile(r.Env.Root + name); string(got) != want {
		t.Errorf("%s has %q, want %q", name, got, want)
	}
}

const (
	cert   = `{name: cert, type: file, params: {path: /cert, content: new}}`
	bundle = `{name: bundle, type: command, params: {command: cat cert >>bundle, onChange: cert}}`
)

func TestResources_invalidChangesNothing(t *testing.T) {
	for resource, wantErr := range map[string]string{
		`{type: nope}`: "spec.resources[1].type",
		`{type: file, params: {path: /a, content: a, backup: x}}`:     "spec.resources[1].params.backup: unknown parameter",
		`{type: file, params: {path: "{{ .OS.ID }}", content: a}}`:    "spec.resources[1].params.path",
		`{type: line, params: {path: /cert, line: a}}`:                "cert and line[1] both manage",
		`{type: setting, when: "{{ true }}", params: {path: /cert}}`:  "both manage",
		`{type: setting, when: "{{ .OS.ID }}", params: {path: /a}}`:   "must yield true or false",
		`{type: setting, when: debian, params: {path: /a}}`:           "must be a template",
		`{name: cert, type: setting, params: {path: /a}}`:             "used twice",
		`{name: restart, type: setting, params: {path: /a}}`:          "reserved",
		`{name: a, type: command, params: {command: x, onChange: a}}`: "not the name of an earlier",
		`{type: command, params: {command: x, onChange: cert}}`:       "name: is required",
	} {
		r := newRecipeHost(t)
		r.apply(t, recipe(cert, resource), wantErr)
		r.expect(t, "/cert", "")
	}
}

func TestResources_onePass(t *testing.T) {
	for _, tt := range []struct{ name, resources, file, want string }{
		{"when", `{type: file, when: '{{ ne .OS.ID "debian" }}', params: {path: /a, content: '{{ fail "rendered" }}'}},
		  {type: file, when: '{{ eq .OS.ID "debian" }}', params: {path: /a, content: apt}}`, "/a", "apt"},
		{"a later resource needs an earlier one", `{type: command, params: {command: touch a, creates: /a}},
		  {type: line, params: {path: /a, line: x}}, {type: file, params: {path: /a, mode: "0600"}}`, "/a", "x\n"},
		{"a later guard needs an earlier resource", cert + `, {type: command, params: {command: echo >a, unless: grep new cert}}`, "/a", ""},
		{"an earlier resource causes drift", `{type: command, params: {command: echo | tee a default, creates: /a}},
		  {type: file, params: {path: /default, ensure: absent}}`, "/default", ""},
		{"a purge spares its own NodeConfig", `{type: file, params: {path: /srv/d/a, content: a}}, {type: directory, params: {path: /srv/d, purge: "true"}}`, "/srv/d/a", "a"},
		{"a trigger fires once", cert + "," + bundle, "/bundle", "new"},
		{"only watched resources trigger", `{type: setting, params: {path: /a}}, {name: cert, type: directory, params: {path: /etc}},` + bundle, "/bundle", ""},
		{"a plain handler", `{type: write-only, params: {path: /a, value: a}},` + cert, "/a", "a"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w, doc := newRecipeHost(t), recipe(strings.ReplaceAll(tt.resources, "\n", " "))
			if res := drift.Ensure(t.Context(), w.target(t, doc), drift.Options{DryRun: true}); res.Err != nil && tt.name != "a plain handler" {
				t.Errorf("dry run: %v", res.Err)
			}
			w.expect(t, tt.file, "")
			w.apply(t, doc, "")
			w.expect(t, tt.file, tt.want)
		})
	}
}

func TestResources_failureBlocksTheRest(t *testing.T) {
	r := newRecipeHost(t)
	doc := recipe(cert, `{name: key, type: line, params: {path: /key, line: k}}`, bundle)
	for range 2 {
		r.apply(t, doc, "/key does not exist")
		r.expect(t, "/bundle", "")
	}
	contract.Files("key", "k")(t, r.Env.Root)
	r.apply(t, doc, "")
	r.expect(t, "/bundle", "new")
}

// This is the example in the comment of Run.
func TestRun_secondOfThreeResourcesFails(t *testing.T) {
	doc := recipe(cert, `{name: fail, type: command, params: {command: exit 1, creates: /a}}`,
		`{name: third, type: file, params: {path: /third, content: x}}`)

	for rollout, wantFirst := range map[string]string{"": "new", "  rollout: {}\n": ""} {
		w := newRecipeHost(t)
		a := w.open(t)

		change := transaction.New(w.Env, a.Tree, transaction.Options{})
		res := change.Ensure(t.Context(), a.Recording(change).Target("one", w.resolve(doc+rollout, "")))

		var skipped []string

		for _, o := range res.Steps {
			if o.Skipped {
				skipped = append(skipped, o.Step.Text)
			}
		}

		want := []string{"apply third", "verify resources", "record what must be restarted", "restart a.service"}
		if !slices.Equal(skipped, want) || !strings.Contains(fmt.Sprint(res.Err), "apply fail: ") {
			t.Errorf("%q: skipped %q, with the error %v", rollout, skipped, res.Err)
		}

		w.expect(t, "/cert", wantFirst)
		w.expect(t, "/third", "")
		w.Restarts(t)

		if _, isPending := w.record(t); isPending != (rollout == "") {
			t.Errorf("%q: a restart is pending: %t", rollout, isPending)
		}
	}
}

func TestRun_recordsOnlyAfterASuccess(t *testing.T) {
	for name, tt := range map[string]struct {
		options   drift.Options
		cancelled bool
		want      bool
	}{
		"a run":           {want: true},
		"a dry run":       {options: drift.Options{DryRun: true}},
		"a cancelled run": {cancelled: true},
	} {
		w := newRecipeHost(t)
		contract.Files("cert", "new")(t, w.Env.Root)

		run := w.open(t).Target("one", w.resolve(recipe(cert), ""))
		ctx, cancel := context.WithCancel(t.Context())

		if tt.cancelled {
			cancel()
		}

		drift.Ensure(ctx, run, tt.options)
		cancel()

		if isRecorded := !run.HasOutdatedRecords(t.Context()); isRecorded != tt.want {
			t.Errorf("after %s, the inventory is up to date: %t", name, isRecorded)
		}
	}
}

func TestRun_noticesThatALaterNodeConfigOfThePassUndoesAResource(t *testing.T) {
	w := newRecipeHost(t)

	run := drift.Begin(t.Context(), w.target(t, nodeConfig("one", "resources: ["+cert+"]")), drift.Options{})
	contract.Files("cert", "other")(t, w.Env.Root)

	if err := run.Finish(t.Context()).Err; !strings.Contains(fmt.Sprint(err), "cert.content still differs") {
		t.Errorf("got %v", err)
	}
}

func TestResources_failedTriggerIsRetried(t *testing.T) {
	r := newRecipeHost(t)
	for range 2 {
		r.apply(t, recipe(cert, strings.Replace(bundle, "cat cert", "exit 7", 1)), "apply bundle: ")
	}
	r.apply(t, recipe(cert, bundle), "")
	r.expect(t, "/bundle", "new")
}

func TestResources_undoneIsAnError(t *testing.T) {
	newRecipeHost(t).apply(t, recipe(cert, `{type: command, params: {command: mv cert a, creates: /a}}`), "cert was undone")
}

func TestResources_rebootBlocksNothing(t *testing.T) {
	r := newRecipeHost(t)
	*r.Handler.Fail = &handler.RebootRequiredError{Reason: "in use"}
	if err := r.ensure(t, recipe(`{type: setting, params: {path: /a}}`, cert)).Err; !errors.As(err, new(*handler.RebootRequiredError)) {
		t.Errorf("got %v, want a required reboot", err)
	}
	r.expect(t, "/cert", "new")
	r.Restarts(t, "daemon-reload", "restart a.service")
}

func TestResources_secrets(t *testing.T) {
	const key = `{type: file, params: {path: /key, content: "{{ .Secrets.s.key }}"}}`
	r := newRecipeHost(t)
	for resource, wantErr := range map[string]string{
		`{type: command, params: {command: cat key; false, creates: /a}}`:              "withheld",
		`{type: command, params: {command: "echo {{ .Secrets.s.key }}", creates: /a}}`: "must not come from a Secret",
		`{type: setting, when: "{{ .Secrets.s.key }}", params: {path: /a}}`:            "must not depend on a Secret",
	} {
		ts, err := targets(t.Context(), r.Env, []plugin.Doc{
			nodetest.Document("a", recipe(cert, key, resource)+"  secrets: [{namespace: a, name: s, as: s}]"),
			nodetest.Document("b", "{apiVersion: v1, kind: Secret, metadata: {namespace: a, name: s}, stringData: {key: hunter2}}"),
		})
		if err != nil {
			t.Fatal(err)
		}
		res := drift.Ensure(t.Context(), ts[0].(drift.Planner), drift.Options{})
		if !strings.Contains(fmt.Sprint(res.Err), wantErr) || strings.Contains(fmt.Sprint(res), "hunter2") {
			t.Errorf("got %v, want %q and no secret", res, wantErr)
		}
	}
	for name, want := range map[string]fs.FileMode{"/cert": 0o644, "/key": 0o600} {
		if info, err := os.Stat(r.Env.Root + name); err != nil || info.Mode() != want {
			t.Errorf("%s: %v, %v, want mode %v", name, info, err, want)
		}
	}
}

func TestResources_conflictWithAnotherNodeConfig(t *testing.T) {
	curl := handler.Claim{Kind: handler.KindPackage, Name: "curl"}
	lists := [][]handler.Claim{{handler.Shared("/a"), handler.Part("/a", "line", "x"), curl}, {curl}}
	if claim, _, _ := claims.Overlap(lists); claim != "package curl" {
		t.Errorf("a line hides the claim of the next resource: got %q", claim)
	}
}

// The watched resource is a command, so that the run can also die in the middle of its step.
func TestResources_killedAtEveryStep(t *testing.T) {
	doc := recipe(`{name: cert, type: command, params: {command: printf new >cert, creates: /cert}}`, strings.Replace(bundle, ">>", ">", 1))
	contract.Crash(t, contract.Crashes{
		Steps: true, Setup: setUpRecipeHost,
		Run: func(ctx context.Context, dir string, hook drift.Hook) drift.Result {
			w := openRecipeHost(t, dir)
			next := w.Env.Run
			w.Env.Run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
				out, err := next.Run(ctx, c)
				if c.Finish {
					_ = hook(ctx, 0, drift.Step{Text: "script"}, &drift.Outcome{})
				}
				return out, err
			})
			return drift.Ensure(ctx, w.target(t, doc), drift.Options{Hook: hook})
		},
		Check: func(t testing.TB, dir string) {
			w := openRecipeHost(t, dir)
			w.expect(t, "/bundle", "new")
			w.Restarts(t, "daemon-reload", "restart a.service")
		},
	})
}

func TestResources_purgeSparesUnpackedFiles(t *testing.T) {
	archive, err := os.ReadFile("../../plugins/download/testdata/tool.zip")
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(archive) }))
	defer server.Close()
	unpack := func(content []byte) string {
		return fmt.Sprintf(`{type: download, params: {url: %q, sha256: %x, path: /opt/x, unpack: "true"}}`, server.URL, sha256.Sum256(content))
	}
	const purge = `{type: directory, params: {path: /opt/x/bin, purge: "true"}}`
	r := newRecipeHost(t)
	contract.Files("opt/x/bin/stale", "stale")(t, r.Env.Root)
	r.apply(t, recipe(unpack(archive), purge), "")
	r.expect(t, "/opt/x/bin/stale", "")

	// The files of the next version are unknown until it is downloaded.
	r.apply(t, recipe(purge, unpack(nil)), "checksum mismatch")
	r.expect(t, "/opt/x/bin/tool", "tool\n")
}

func TestResources_refusalStartsWithTheCause(t *testing.T) {
	err := newRecipeHost(t).ensure(t, recipe(`{name: key, type: line, params: {path: /key, line: k}}`)).Err
	if !strings.HasPrefix(fmt.Sprint(err), "refused: cannot change key.line") {
		t.Errorf("got %v", err)
	}
}

func TestResources_corruptTriggersChangeNothing(t *testing.T) {
	r := newRecipeHost(t)
	contract.Files(triggerDir+"/one.json", "[")(t, r.Env.Root)
	r.apply(t, recipe(cert, bundle), "read pending commands")
	r.expect(t, "/cert", "")
}

func TestResources_failureStopsTheRestWithoutServices(t *testing.T) {
	r := newRecipeHost(t)
	r.apply(t, strings.Replace(recipe(`{type: command, params: {command: exit 1, creates: /a}}`, cert), "a.service", "", 1), "exit status 1")
	r.expect(t, "/cert", "")
}

func TestAudit_changesNothing(t *testing.T) {
	w, doc := newRecipeHost(t), recipe(cert)+"  mode: Audit\n"
	w.apply(t, doc, "drift found in Audit mode: cert.content")
	w.expect(t, "/cert", "")
	contract.Files("cert", "new", JournalDir+"/one.json", `{"formatVersion": 1, "phase": "ensuring", "units": {"a.service": ""}}`)(t, w.Env.Root)
	if res := w.ensure(t, doc); res.Err != nil || res.Changed {
		t.Errorf("with a pending restart: changed %t, error %v", res.Changed, res.Err)
	}
	w.Restarts(t)
}

func TestRevision_rejected(t *testing.T) {
	handlers := newRecipeHost(t).Env.Handlers
	handlers.Register("package", packages.New(plugin.NewRegistry[packages.Manager]("manager")))

	config := func(resource string) *Config {
		return New("a", nodetest.Read(recipe(resource)+"  rollout: {}\n"), handlers).Unrendered()
	}
	if err := config(`{type: package, params: {name: a, ensure: latest}}`).Err; !strings.Contains(fmt.Sprint(err), "pin a version") {
		t.Errorf("latest: got %v", err)
	}
	r, err := config(cert).Revision()
	if err != nil {
		t.Fatal(err)
	}
	r.Content.Resources[0].Params["path"] = []byte("/etc/other")
	if _, err := config(cert).At(r); err == nil {
		t.Error("an altered revision is accepted")
	}
}
