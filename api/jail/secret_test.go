package jail

import (
	"fmt"
	"strings"
	"testing"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/document"
)

func documentOf(t *testing.T, kind, rest string) *document.Value {
	t.Helper()

	value, err := document.ReadOne([]byte("{apiVersion: keel/v1, kind: " + kind + ", metadata: {name: a}, " + rest + "}"))
	if err != nil {
		t.Fatal(err)
	}

	return value
}

func TestReadSecret_quotesNoValue(t *testing.T) {
	tests := map[string]string{
		`stringData: {"a hunter2": x}`:                               "has an invalid key",
		`stringData: hunter2`:                                        "must be a mapping",
		`data: {"a hunter2": x}`:                                     "has an invalid key",
		`stringData: {a: [hunter2]}`:                                 "must be a string",
		`data: {a: hunter2}`:                                         "must be base64",
		`data: {a: aHVudGVyMg==}, stringData: {a: hunter2}`:          "is in stringData too",
		`hunter2: x`:                                                 "unknown key",
		`stringData: {a: ` + strings.Repeat("hunter2", 20<<10) + `}`: "more than 128 KiB",
	}

	for rest, want := range tests {
		_, err := ReadSecret(documentOf(t, SecretKind, rest))
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%.50s: got %s, want %s", rest, got, want)
		}
	}
}

func TestReadService_secretsPlacementAndPorts(t *testing.T) {
	const ref = "valueFrom: {secretKeyRef: {name: db, key: password}}"

	tests := []struct {
		spec     string
		template string
		want     string
	}{
		{"", "env: [{name: A, " + ref + "}], files: [{path: /a, " + ref + "}]", "<nil>"},
		{"", "env: [{name: A}]", "env[0].value: is missing"},
		{"", "files: [{path: /a}]", "files[0].content: is missing"},
		{"", "env: [{name: A, value: b, " + ref + "}]", "does not apply together with valueFrom"},
		{"", "nodeSelector: {example.net/zone: a, ssd: ''}", "<nil>"},
		{"", "nodeSelector: {zone: 'a,b'}", "must have a value of"},
		{"", "resources: {requests: {cpu: 4, memory: 1G}}", "<nil>"},
		{"", "resources: {cpu: 1, requests: {cpu: 2}}", "must not be more than the limit"},
		{"", "resources: {memory: 1G, requests: {memory: 2G}}", "must not be more than the limit"},
		{"ports: [{port: 53}, {port: 53, protocol: UDP}],", "", "<nil>"},
		{"ports: [{port: 53}, {port: 53, protocol: TCP}],", "", "is declared twice"},
		{"ports: [{port: 53, protocol: SCTP}],", "", "must be TCP or UDP"},
		{"ports: [{port: 7626}],", "", "is reserved"},
		{"port: 80, ports: [{port: 53}],", "", "does not apply together with ports"},
		{"port: 0,", "", "must be from 1 to 65535"},
	}

	for _, tt := range tests {
		spec := "spec: {replicas: 1, " + tt.spec + " template: {image: a, " + tt.template + "}}"
		if _, err := ReadService(documentOf(t, ServiceKind, spec)); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: got %v, want %s", spec, err, tt.want)
		}
	}
}

// The client sends YAML, and an agent requires either the key or valueFrom.
func TestEmptyValues_areWritten(t *testing.T) {
	text, err := yaml.Marshal(Spec{Env: []EnvVar{{Name: "A"}}, Files: []File{{Path: "/a"}}})

	if !strings.Contains(string(text), `value: ""`) || !strings.Contains(string(text), `content: ""`) {
		t.Errorf("got %s, %v", text, err)
	}
}

func TestWithSecrets(t *testing.T) {
	source := &ValueSource{SecretKeyRef: SecretKeyRef{Name: "db", Key: "password"}}
	spec := Spec{
		Command: []string{"/$(A)", "-p$(A)"},
		Args:    []string{"$(A) $(B) $(date) $$"},
		Env:     []EnvVar{{Name: "A", ValueFrom: source}, {Name: "B", Value: "plain"}},
		Files:   []File{{Path: "/a", ValueFrom: source}},
	}

	got := spec.WithSecrets(SecretValues{"db": {"password": []byte("x$(A)")}})
	text := fmt.Sprint([]any{got.Command, got.Args, got.Env[0].Value, got.Files[0].Content, got.Files[0].Sensitive})

	if want := "[[/$(A) -px$(A)] [x$(A) $(B) $(date) $$] x$(A) x$(A) true]"; text != want {
		t.Errorf("got %s, want %s", text, want)
	}

	if spec.Command[1] != "-p$(A)" || spec.Env[0].Value != "" || spec.Files[0].Content != "" {
		t.Errorf("the original has changed: %+v", spec)
	}
}
