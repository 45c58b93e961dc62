package kubemanifests

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/kubetest"
)

const kataConfigs = "/apis/keel.tlspu.io/v1alpha1/kataconfigs"

// createKataConfig sends a KataConfig to the server, and reads it like a file.
func createKataConfig(t *testing.T, s *kubetest.Server, spec string) (fromServer, fromFile v1alpha1.KataConfig, refused, invalid error) {
	t.Helper()
	doc := document("kata", parse(t, spec))
	doc["kind"] = "KataConfig"
	refused = s.Do(t.Context(), s.Admin(), http.MethodPost, kataConfigs+"?dryRun=All&fieldValidation=Strict", doc, &fromServer)
	text, err := json.Marshal(doc)
	if err != nil {
		t.Fatal(err)
	}
	v, err := apidoc.ReadOne(text)
	if err != nil {
		t.Fatal(err)
	}
	read, invalid := v1alpha1.ReadKataConfig(v)
	return fromServer, *read, refused, invalid
}

// The API server and the file parser agree on validation and defaults.
func TestKataConfig_accepted(t *testing.T) {
	const selector = `"nodeSelector": {"matchLabels": {"a": "b"}}`
	s := server(t)
	for _, tt := range []struct{ name, spec, want string }{
		{"defaults", `{` + selector + `, "source": {"kind": "ConfigMap", "name": "kata"}}`,
			`{"key":"kata-containers.toml","kind":"ConfigMap","name":"kata","namespace":"5spot-system","restartService":"k0sworker.service"}`},
		{"everything", `{"nodeSelector": {"matchExpressions": [{"key": "a", "operator": "Exists"}]}, "source": {"kind": "Secret", "namespace": "b", "name": "c.d", "key": ".e_F"}, "restartService": "g@h.service"}`,
			`{"key":".e_F","kind":"Secret","name":"c.d","namespace":"b","restartService":"g@h.service"}`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			fromServer, fromFile, refused, invalid := createKataConfig(t, s, tt.spec)
			if refused != nil || invalid != nil {
				t.Fatalf("server: %v\nfile: %v", refused, invalid)
			}
			if diff := cmp.Diff(fromServer.Spec, fromFile.Spec); diff != "" {
				t.Errorf("-server +file:\n%s", diff)
			}
			if got := fromServer.Ref().String(); got != tt.want {
				t.Errorf("annotation: %s\nwant        %s", got, tt.want)
			}
		})
	}
}

func TestKataConfig_refused(t *testing.T) {
	const valid = `{"nodeSelector": {"matchLabels": {"a": "b"}}, "source": {"kind": "ConfigMap", "namespace": "c", "name": "d", "key": "e"}, "restartService": "f.service"}`
	s := server(t)
	for _, tt := range []struct{ name, old, by, want string }{
		{"no selector", `"nodeSelector": {"matchLabels": {"a": "b"}}, `, ``, "spec.nodeSelector"},
		{"an empty selector", `{"matchLabels": {"a": "b"}}`, `{}`, "spec.nodeSelector"},
		{"a selector without labels", `{"a": "b"}`, `{}`, "spec.nodeSelector"},
		{"a selector without expressions", `{"matchLabels": {"a": "b"}}`, `{"matchExpressions": []}`, "spec.nodeSelector"},
		{"an unknown operator", `{"matchLabels": {"a": "b"}}`, `{"matchExpressions": [{"key": "a", "operator": "Gt", "values": ["1"]}]}`, "spec.nodeSelector"},
		{"the label that the controller sets", `{"a": "b"}`, `{"5spot.finos.org/kata-config": ""}`, "spec.nodeSelector"},
		{"no such label", `{"matchLabels": {"a": "b"}}`, `{"matchExpressions": [{"key": "5spot.finos.org/kata-config", "operator": "DoesNotExist"}]}`, "spec.nodeSelector"},
		{"no source", `"source": {"kind": "ConfigMap", "namespace": "c", "name": "d", "key": "e"}, `, ``, "spec.source"},
		{"no kind", `"kind": "ConfigMap", `, ``, "spec.source.kind"},
		{"another kind", `"ConfigMap"`, `"Pod"`, "spec.source.kind"},
		{"no name", `"name": "d", `, ``, "spec.source.name"},
		{"a path as name", `"d"`, `"../d"`, "spec.source.name"},
		{"a long name", `"d"`, `"` + strings.Repeat("d", 254) + `"`, "spec.source.name"},
		{"an empty namespace", `"c"`, `""`, "spec.source.namespace"},
		{"a namespace with a dot", `"c"`, `"c.d"`, "spec.source.namespace"},
		{"a long namespace", `"c"`, `"` + strings.Repeat("c", 64) + `"`, "spec.source.namespace"},
		{"an empty key", `"e"`, `""`, "spec.source.key"},
		{"the key .", `"e"`, `"."`, "spec.source.key"},
		{"the key ..", `"e"`, `".."`, "spec.source.key"},
		{"a path as key", `"e"`, `"a/e"`, "spec.source.key"},
		{"a long key", `"e"`, `"` + strings.Repeat("e", 254) + `"`, "spec.source.key"},
		{"an option", `"f.service"`, `"-Hbar.example.com.service"`, "spec.restartService"},
		{"an option with a value", `"f.service"`, `"--root=x.service"`, "spec.restartService"},
		{"a command", `"f.service"`, `"a.service;reboot"`, "spec.restartService"},
		{"a line break", `"f.service"`, `"f.service\n"`, "spec.restartService"},
		{"a template without an instance", `"f.service"`, `"f@.service"`, "spec.restartService"},
		{"a socket", `"f.service"`, `"f.socket"`, "spec.restartService"},
		{"a long service", `"f.service"`, `"` + strings.Repeat("f", 248) + `.service"`, "spec.restartService"},
		{"a path on the host", `"restartService"`, `"destPath": "/etc/k0s/a.toml", "restartService"`, "spec.destPath"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			spec := strings.Replace(valid, tt.old, tt.by, 1)
			if spec == valid {
				t.Fatal("nothing was replaced")
			}
			_, _, refused, invalid := createKataConfig(t, s, spec)
			if refused == nil || !strings.Contains(refused.Error(), tt.want) {
				t.Errorf("server: %v, want an error of %s", refused, tt.want)
			}
			if invalid == nil || !strings.Contains(invalid.Error(), tt.want) {
				t.Errorf("file: %v, want an error of %s", invalid, tt.want)
			}
		})
	}
}
