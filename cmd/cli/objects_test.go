package cli

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func TestGet(t *testing.T) {
	for _, tt := range []struct {
		name    string
		args    []string
		want    int
		wantOut string
		wantErr string
	}{
		{name: "the first kind", wantOut: "NAME  STATE\na     ordered\nb     ordered\n"},
		{name: "a kind", args: []string{"bills"}, wantOut: "NAME  STATE\na     ordered\nb     ordered\n"},
		{name: "a kind in the singular", args: []string{"Bill", "b"}, wantOut: "NAME  STATE\nb     ordered\n"},
		{name: "a name of the first kind", args: []string{"b"}, wantOut: "NAME  STATE\nb     ordered\n"},
		{name: "wide", args: []string{"b", "-o", "wide"}, wantOut: "NAME  STATE    NOTE\nb     ordered  -\n"},
		{name: "YAML", args: []string{"-o", "yaml"}, wantOut: "- name: a\n- name: b\n"},
		{name: "JSON", args: []string{"b", "-o", "json"}, wantOut: "[\n  {\n    \"name\": \"b\"\n  }\n]\n"},
		{name: "none", args: []string{"c"}, want: 30, wantErr: "Error: no order is called c\n"},
		{name: "none as JSON", args: []string{"c", "-o", "json"}, want: 30, wantErr: "Error: no order is called c\n",
			wantOut: "{\n  \"errors\": [\n    \"no order is called c\"\n  ],\n  \"exit_code\": 30\n}\n"},
		{name: "a kind that there is not", args: []string{"notes", "a"}, want: 1,
			wantErr: "Usage: keel get [orders|bills] [NAME] [flags]\nError: unknown kind \"notes\": use orders or bills\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			f.have = map[string]string{"a": "ordered", "b": "ordered"}
			code, out, errs := f.run(append([]string{"get"}, tt.args...)...)
			if code != tt.want || out != tt.wantOut || errs != tt.wantErr {
				t.Errorf("exit %d, want %d; out %q; err %q", code, tt.want, out, errs)
			}
		})
	}
}

func TestDelete(t *testing.T) {
	for _, tt := range []struct {
		name    string
		args    []string
		docs    string
		want    int
		wantOut string
		wantErr string
		after   string
	}{
		{name: "one", args: []string{"orders", "a"}, wantOut: "deleted   order/a\n", after: "b"},
		{name: "several", args: []string{"orders", "b", "c", "a"}, want: 30, wantOut: "deleted   order/b\nerror     order/c: no order is called c\ndeleted   order/a\n"},
		{name: "documents", docs: "kind: Order\nmetadata: {name: b}\n---\nkind: Order\nmetadata: {name: a}\n", wantOut: "deleted   order/b\ndeleted   order/a\n"},
		{name: "some are not there", docs: "kind: Order\nmetadata: {name: c}\n---\nkind: Order\nmetadata: {name: a}\n", want: 30,
			wantOut: "error     order/c: no order is called c\ndeleted   order/a\n", after: "b"},
		{name: "documents that name nothing", docs: "kind: Note\n---\nkind: Order\n---\nname: a\n", want: 3, after: "a b",
			wantOut: "error     DIR/docs.yaml document 1: kind Note does not support delete; supported kinds: orders\n" +
				"error     DIR/docs.yaml document 2: metadata.name: is missing\n" +
				"error     DIR/docs.yaml document 3: line 5: kind is missing (Note, Order); an instance spec has no kind and starts with version: 1 (a number)\n"},
		{name: "a name without a kind", args: []string{"a"}, wantOut: "deleted   order/a\n", after: "b"},
		{name: "a kind without a name", args: []string{"orders"}, want: 1, after: "a b",
			wantErr: "Usage: keel delete (-f FILE|DIR|- | orders NAME...) [flags]\nError: specify a kind and a name, or documents with -f\n"},
		{name: "both", args: []string{"orders", "a"}, docs: "kind: Order\n", want: 1, after: "a b",
			wantErr: "Usage: keel delete (-f FILE|DIR|- | orders NAME...) [flags]\nError: -f and object names are mutually exclusive: specify either documents or names\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			f.have = map[string]string{"a": "ordered", "b": "ordered"}
			args := append([]string{"delete"}, tt.args...)
			if tt.docs != "" {
				args = append(args, "-f", f.write("docs.yaml", tt.docs))
			}
			code, out, errs := f.run(args...)
			if out = strings.ReplaceAll(out, f.dir, "DIR"); code != tt.want || out != tt.wantOut || errs != tt.wantErr {
				t.Errorf("exit %d, want %d; out %q; err %q", code, tt.want, out, errs)
			}
			var left []string
			for _, name := range []string{"a", "b"} {
				if f.have[name] != "" {
					left = append(left, name)
				}
			}
			if got := strings.Join(left, " "); got != tt.after {
				t.Errorf("left %q, want %q", got, tt.after)
			}
		})
	}
}

func TestDelete_kindWithItsOwnCommand(t *testing.T) {
	for _, kind := range []string{"volume", "Volumes"} {
		code, _, errs := newFixture(t).runReal("delete", kind, "web-data")
		if code != 1 || !strings.HasSuffix(errs, "is deleted with a separate command: use keel volume rm\n") {
			t.Errorf("exit %d: %s", code, errs)
		}
	}
}

func TestObjects_ofACluster(t *testing.T) {
	for _, tt := range []struct{ args, want string }{
		{"get kataconfigs", "kataconfigs live in a cluster: use kubectl get kataconfigs"},
		{"get NodeConfig motd", "nodeconfigs live in a cluster: use kubectl get nodeconfigs"},
		{"delete nodeconfig motd", "nodeconfigs live in a cluster: use kubectl delete nodeconfigs"},
	} {
		code, _, errs := newFixture(t).runReal(strings.Fields(tt.args)...)
		if code != 1 || !strings.HasSuffix(errs, "Error: "+tt.want+"\n") {
			t.Errorf("%s: exit %d: %s", tt.args, code, errs)
		}
	}
}

// Settings of kinds are flags, variables and keys of those commands that need them.
func TestKindSettings(t *testing.T) {
	f := newFixture(t)
	file := f.write("orders.yaml", "kind: Order\nname: a\n")
	t.Setenv("KEEL_SHOP", "there")
	if code, _, errs := f.run("apply", "-f", file, "--order-timeout", "3s"); code != 0 {
		t.Fatalf("exit %d: %s", code, errs)
	}
	if diff := cmp.Diff(&shop{"there", 3 * time.Second}, f.env.Settings); diff != "" {
		t.Error(diff)
	}
	t.Setenv("KEEL_CONFIG", f.write("keel.yaml", "get: {shop: market}\n"))
	t.Setenv("KEEL_SHOP", "")
	for _, kind := range []string{"orders", "bills"} { // they share the setting
		if code, _, errs := f.run("get", kind); code != 0 {
			t.Fatalf("exit %d: %s", code, errs)
		}
		if diff := cmp.Diff(&shop{Address: "market"}, f.env.Settings); diff != "" {
			t.Error(diff)
		}
	}
	if code, _, errs := f.run("get", "--order-timeout", "3s"); code != 1 || !strings.Contains(errs, "unknown flag: --order-timeout") {
		t.Errorf("exit %d: %s", code, errs)
	}
}

func TestCompletion_ofObjects(t *testing.T) {
	for _, tt := range []struct {
		args []string
		want string
	}{
		{[]string{"get", ""}, "orders\nbills\n"},
		{[]string{"get", "bills", ""}, "a\nb\n"},
		{[]string{"delete", "orders", ""}, "a\nb\n"},
		{[]string{"get", "bills", "a", ""}, ""},
		{[]string{"serve", ""}, ""},
		{[]string{"serve", "--backend", ""}, "notes\nsheets\n"},
		{[]string{"note-agent", "--dir", "x", ""}, "x\n"},
		{[]string{"note-agent", "x", ""}, ""},
	} {
		f := newFixture(t)
		f.have = map[string]string{"a": "ordered", "b": "ordered"}
		_, out, _ := f.run(append([]string{"__complete"}, tt.args...)...)
		if got, _, _ := strings.Cut(out, ":4\n"); got != tt.want { // 4: and no files
			t.Errorf("%v: %q, want %q", tt.args, out, tt.want)
		}
	}
}

func TestDelete_guessesNoKind(t *testing.T) {
	kind := func(name string, err error) plugin.Kind {
		return plugin.Kind{Name: name, Get: func(context.Context, plugin.Env, string) (plugin.Listing, error) {
			return plugin.Listing{}, err
		}}
	}

	for want, answer := range map[string]error{
		"Volume <nil>": &report.ExitError{Code: report.ExitNotFound},
		"is ambiguous": nil,
		"exit 32":      &report.ExitError{Code: report.ExitUnreachable},
	} {
		d := deleter{app: new(app), kinds: objectKinds{kind("Jail", answer), kind("Volume", nil)}}

		found, err := d.findObject(t.Context(), "web")
		if got := fmt.Sprintln(found.kind.Name, err); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestFind_looksAmongTheKindsOfDocuments(t *testing.T) {
	having := func(kind, object string) plugin.Kind {
		get := func(_ context.Context, _ plugin.Env, name string) (plugin.Listing, error) {
			if name != object {
				return plugin.Listing{}, fmt.Errorf("cannot get %s", name)
			}

			return plugin.Listing{Object: kind}, nil
		}

		return plugin.Kind{Name: kind, Get: get, Validate: func(context.Context, plugin.Env, []plugin.Doc) []error { return nil }}
	}

	events := having("Event", "db")
	events.Validate = nil

	kinds := objectKinds{events, having("Ingress", "web"), having("Service", "db"), having("Secret", "db")}

	for name, want := range map[string]any{"db": "Service", "web": "Ingress", "typo": nil} {
		if found, exists := kinds.find(t.Context(), plugin.Env{}, nil, name); found.Object != want || exists != (want != nil) {
			t.Errorf("%s: got %v, want %v", name, found.Object, want)
		}
	}
}
