package cli

import (
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/pflag"

	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/plugins/all"
)

// A flagRule says which kinds of document honour a flag that names a place or a safeguard.
type flagRule struct {
	value string // DIR stands for the test's directory
	kinds string
}

// bindingRules states the declarations of the kinds a second time, so that a slip in one of them is noticed.
var bindingRules = map[string]flagRule{
	"root":           {"DIR/root", "NodeConfig Instance"},
	"exec-mode":      {"chroot", "NodeConfig Instance"},
	"confirm-within": {"5m", "NodeConfig Instance"},
	"no-restart":     {"true", "NodeConfig"},
	"socket":         {"SOCKET", "Jail Secret Ingress"},
	"context-file":   {"DIR/context.json", "Jail Secret Ingress Service"},
	"node":           {"web-2", "Jail Secret"},
}

// otherFlags never lead to a refusal. Either the command itself applies them to every document, or a document that
// ignores them does nothing that the user has ruled out. The values differ from the defaults.
var otherFlags = map[string]string{
	"dry-run": "true", "output": "json", "verbose": "true", "only": "spec", "ignore": "spec", "require": "true",

	"allow-lockout": "true", "allow-loss": "true", "allow-unknown-params": "true", "run-root-tools": "true",
	"skip-rollout": "true", "recreate": "true", "wait": "true", "facts": "DIR/facts.yaml",
	"lock-timeout": "1s", "stability-window": "1s", "timeout": "1s",
}

// sampleDocuments need not be complete, because flags are checked before a document is validated.
var sampleDocuments = map[string]string{
	"NodeConfig": "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: a}\n",
	"KataConfig": "apiVersion: keel.tlspu.io/v1alpha1\nkind: KataConfig\nmetadata: {name: a}\n",
	"Instance":   "version: 1\nunknown: key\n",
	"Jail":       "apiVersion: keel/v1\nkind: Jail\nmetadata: {name: a}\n",
	"Service":    "apiVersion: keel/v1\nkind: Service\nmetadata: {name: a}\n",
	"Ingress":    "apiVersion: keel/v1\nkind: Ingress\nmetadata: {name: a}\n",
	"Secret":     "apiVersion: keel/v1\nkind: Secret\nmetadata: {name: a}\n",
}

const nothingWasDone = "so nothing was done"

// A bindingFixture has a scratch root, and an agent that only counts its requests.
type bindingFixture struct {
	*fixture

	socket   string
	requests atomic.Int32
}

func newBindingFixture(t *testing.T) *bindingFixture {
	b := &bindingFixture{fixture: newFixture(t)}
	b.write("root/etc/hosts", "")
	b.write("facts.yaml", "{}")

	dir, err := os.MkdirTemp("", "keel") // t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	b.socket = dir + "/socket"

	listener, err := net.Listen("unix", b.socket)
	if err != nil {
		t.Fatal(err)
	}

	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		b.requests.Add(1)
		w.WriteHeader(http.StatusInternalServerError)
	})}

	go func() { _ = server.Serve(listener) }()

	t.Cleanup(func() { _ = server.Close() })
	t.Setenv("KEEL_SOCKET", b.socket)

	return b
}

func (b *bindingFixture) flag(name, value string) string {
	return "--" + name + "=" + strings.NewReplacer("DIR", b.dir, "SOCKET", b.socket).Replace(value)
}

// isUntouched reports whether no command has reached the agent or written to the root.
func (b *bindingFixture) isUntouched() bool {
	entries := 0

	_ = filepath.WalkDir(b.dir+"/root", func(string, fs.DirEntry, error) error {
		entries++
		return nil
	})

	return b.requests.Load() == 0 && entries == 3
}

func flagsOf(command string) (names []string) {
	a := &app{set: all.Set(), out: output.NewStream(os.Stderr)}

	child(a.command(), command).Flags().VisitAll(func(flag *pflag.Flag) {
		if flag.Name != "filename" && flag.Name != "spec" { // these name the documents
			names = append(names, flag.Name)
		}
	})

	return names
}

func TestBindings_everyFlagWithEveryKind(t *testing.T) {
	b := newBindingFixture(t)

	for _, kind := range (catalog{set: all.Set()}).allKinds() {
		if kind.Validate == nil {
			continue // it has no documents
		}

		if sampleDocuments[kind.Name] == "" {
			t.Fatalf("add the kind %s to sampleDocuments and bindingRules", kind.Name)
		}

		file := b.write(kind.Name+".yaml", sampleDocuments[kind.Name])

		for _, command := range []string{"apply", "diff", "delete"} {
			for _, flag := range flagsOf(command) {
				rule, binds := bindingRules[flag]
				if !binds && otherFlags[flag] == "" {
					t.Fatalf("does --%s name a place or a safeguard? Add it to bindingRules or to otherFlags", flag)
				}

				args := []string{command, "-f", file, b.flag(flag, rule.value+otherFlags[flag])}

				// No test may work on the machine that runs it.
				if command != "delete" && flag != "root" && slices.Contains(kind.BindingFlags, "root") {
					args = append(args, b.flag("root", "DIR/root"))
				}

				code, out, errs := b.runReal(args...)

				isRefused := code == report.ExitUsage && strings.Contains(out+errs, nothingWasDone)
				if want := binds && !slices.Contains(strings.Fields(rule.kinds), kind.Name); isRefused != want {
					t.Errorf("%s --%s with a %s: refused = %t, want %t\n%s%s", command, flag, kind.Name, isRefused, want, out, errs)
				}
			}
		}
	}
}

func TestBindings_oneDocumentStopsTheWholeCommand(t *testing.T) {
	const (
		nodeConfig = "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: a}\n" +
			"spec: {type: file, params: {path: /etc/motd, content: hello}}\n"
		jail = "apiVersion: keel/v1\nkind: Jail\nmetadata: {name: a}\nspec: {image: base/x, command: [/a], restartPolicy: Always}\n"
	)

	tests := []struct {
		name      string
		documents string
		args      string
		env       string // NAME=VALUE
		settings  string
		want      string // the beginning of the refusal; empty: none
	}{
		{name: "a root", documents: nodeConfig + "---\n" + jail, args: "apply --root=DIR/root", want: "--root does not apply to the Jail in DIR/all.yaml document 2"},
		{name: "a deletion", documents: jail + "---\n" + sampleDocuments["Service"], args: "delete --socket=SOCKET", want: "--socket does not apply to the Service"},
		{name: "a root in a variable", documents: jail, args: "apply", env: "KEEL_APPLY_ROOT=/tmp", want: "environment variable KEEL_APPLY_ROOT does not"},
		{name: "a node in the settings file", documents: nodeConfig, args: "apply --root=DIR/root", settings: "apply: {node: web-2}", want: "DIR/keel.conf: apply: node does not"},

		{name: "the operator's usual cluster", documents: nodeConfig, args: "apply --root=DIR/root", env: "KEEL_CONTEXT=/operator.json"},
		{name: "the host's usual safeguard", documents: jail, args: "apply", settings: "apply: {confirm-within: 5m}"},
		{name: "default values", documents: jail, args: "apply --root=/ --confirm-within=0 --no-restart=false"},
		{name: "no cluster", documents: nodeConfig, args: "apply --root=DIR/root --context-file="},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := newBindingFixture(t)
			b.write("keel.conf", tt.settings)

			if name, value, isSet := strings.Cut(tt.env, "="); isSet {
				t.Setenv(name, value)
			}

			args := strings.Fields(strings.NewReplacer("DIR", b.dir, "SOCKET", b.socket).Replace(tt.args))
			_, out, errs := b.runReal(append(args, "-f", b.write("all.yaml", tt.documents))...)

			wantsRefusal := tt.want != ""
			if b.isUntouched() != wantsRefusal || (wantsRefusal && !strings.Contains(errs, "Error: "+tt.want)) {
				t.Errorf("untouched = %t, want the refusal %q\n%s%s", b.isUntouched(), tt.want, out, errs)
			}
		})
	}
}
