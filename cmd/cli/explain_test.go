package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/cmd/cli/internal/explain"
	"github.com/tlspu/keel/plugins/all"
)

func explainJSON(t *testing.T, topic string, into any) {
	t.Helper()

	code, out, errs := newFixture(t).runReal("explain", topic, "-o", "json")
	if err := json.Unmarshal([]byte(out), into); code != 0 || err != nil {
		t.Fatalf("keel explain %s: exit %d, %v, %s", topic, code, err, errs)
	}
}

// everyKindName returns the kinds that the binary reads, and every name that kubectl knows for
// the shipped custom resources.
func everyKindName(t *testing.T) []string {
	t.Helper()

	names := []string{"Manifest"}
	for _, kind := range (catalog{set: all.Set()}).allKinds() {
		if kind.Validate != nil {
			names = append(names, kind.Name)
		}
	}

	files, err := filepath.Glob("../../deploy/kubernetes/crd/keel.*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("no CRDs: %v", err)
	}

	for _, file := range files {
		var crd struct {
			Spec struct {
				Names struct {
					Singular, Plural string
					ShortNames       []string `yaml:"shortNames"`
				}
			}
		}

		data, err := os.ReadFile(file)
		if err != nil || yaml.Unmarshal(data, &crd) != nil {
			t.Fatalf("%s is unreadable: %v", file, err)
		}

		names = append(names, crd.Spec.Names.Singular, crd.Spec.Names.Plural)
		names = append(names, crd.Spec.Names.ShortNames...)
	}

	return names
}

func TestExplain_describesEveryField(t *testing.T) {
	var check func(path string, field explain.Field)
	check = func(path string, field explain.Field) {
		if strings.TrimSpace(field.Description) == "" {
			t.Errorf("%s has no description", path)
		}

		for _, nested := range field.Fields {
			check(path+"."+nested.Name, nested)
		}
	}

	for _, kind := range everyKindName(t) {
		var root explain.Field
		explainJSON(t, kind, &root)

		if len(root.Fields) == 0 {
			t.Errorf("%s has no fields", kind)
		}

		check(kind, root)
	}

	for _, name := range all.Set().Handlers.Names() {
		var params []parameter
		explainJSON(t, name, &params)

		if len(params) == 0 && name != "restart" { // which only marks a place
			t.Errorf("handler %s has no parameters", name)
		}

		for _, p := range params {
			if p.Help == "" {
				t.Errorf("%s.%s has no description", name, p.Name)
			}
		}
	}
}

func TestExplain_topics(t *testing.T) {
	for _, tt := range []struct {
		topic string
		code  int
		want  string
	}{
		{"nodeconfig", 0, "KIND:  NodeConfig\n\nDESCRIPTION:\n"},
		{"nodeconfig.spec.rollout", 0, "\n  paused <boolean>\n    "},
		{"nc.spec.params", 0, "FIELD: spec.params <object>\n"},
		{"nodestates.status", 0, "KIND:  NodeState\nFIELD: status <object>"},
		{"jail.spec", 0, "\n  volumes <[]object>\n"},
		{"jail.spec.volumes.name", 0, "FIELD: spec.volumes.name <string> -required-\n"},
		{"jail.spec.ports.protocol", 0, "  Values: TCP, UDP\n"},
		{"jail.spec.parameters.allow.mlock", 0, "FIELD: spec.parameters.allow.mlock <string>\n"},
		{"ingresses.spec.tls", 0, "\n  email <string>\n"},
		{"instance.users.groups", 0, "FIELD: users.groups <[]string>\n"},
		{"instance.network.overlay.wireguard.listen_port", 0, "  Default: 51820\n"},
		{"instance.database.server", 0, "\n  engine <string> -required-\n"},
		{"instance.hub.api_key", 0, "FIELD: hub.api_key <string | object>\n"},
		{"manifest.processes.listen", 0, "\n  port <integer> -required-\n"},
		{"manifest.overlays", 0, "\n  cloud_simple <string> -required-\n"},
		{"file.mode", 0, "HELP\nmode "},

		// One name for a handler and a kind.
		{"service", 0, "For the kind of the same name: keel explain Service\n"},
		{"service.unit", 0, "HELP\nunit "},
		{"Service", 0, "KIND:  Service\n"},
		{"service.spec.template.image", 0, "KIND:  Service\n"},

		{"nodeconfig.spec.rolout", 1, `NodeConfig.spec has no field "rolout" (did you mean rollout?)`},
		{"file.nonsense", 1, `handler file has no parameter "nonsense"`},
		{"volumes", 1, "run keel get volumes"},
		{"pod", 1, `unknown kind or handler "pod": use Instance, Manifest, `},
	} {
		code, out, errs := newFixture(t).runReal("explain", tt.topic)
		if code != tt.code || !strings.Contains(out+errs, tt.want) {
			t.Errorf("keel explain %s: exit %d, want %q in:\n%s%s", tt.topic, code, tt.want, out, errs)
		}
	}
}

func TestExplain_completesFields(t *testing.T) {
	_, out, _ := newFixture(t).runReal("__complete", "explain", "nodeconfig.spec.ro")
	if !strings.Contains(out, "\nnodeconfig.spec.rollout\n") {
		t.Errorf("got %q", out)
	}
}
