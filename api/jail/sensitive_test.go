package jail

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"gopkg.in/yaml.v3"
)

func fromSecret(name string) *ValueSource {
	return &ValueSource{SecretKeyRef: SecretKeyRef{Name: name, Key: "password"}}
}

func TestSensitiveValues_areMarkedAndRedacted(t *testing.T) {
	for _, sensitive := range []bool{false, true} {
		for what, spec := range map[string]Spec{
			"env":   {Env: []EnvVar{{Name: "A"}, {Name: "B", Value: "hunter2", Sensitive: sensitive}}},
			"files": {Files: []File{{Path: "/a"}, {Path: "/b", Content: "hunter2", Sensitive: sensitive}}},
		} {
			jail := &Jail{Spec: spec}

			if spec.Sensitive() != sensitive || spec.StoredValues()[1].Sensitive != sensitive {
				t.Errorf("%s: want sensitive to be %t for the spec and its value", what, sensitive)
			}

			if got := fmt.Sprint(jail.Redacted()); strings.Contains(got, "hunter2") == sensitive {
				t.Errorf("%s, sensitive %t: got %s", what, sensitive, got)
			}

			if !strings.Contains(fmt.Sprint(jail), "hunter2") {
				t.Errorf("%s: the original has lost its value", what)
			}
		}
	}
}

func TestSecrets_areTrackedInEveryField(t *testing.T) {
	for what, tt := range map[string]struct {
		spec      Spec
		sensitive bool
	}{
		"env":    {Spec{Env: []EnvVar{{ValueFrom: fromSecret("db")}}}, true},
		"file":   {Spec{Files: []File{{ValueFrom: fromSecret("db")}}}, true},
		"login":  {Spec{ImagePullSecrets: []SecretRef{{Name: "db"}}}, false},
		"backup": {Spec{Volumes: []Volume{{Backup: Backup{Secret: "db", Every: "1h"}}}}, false},
	} {
		if !tt.spec.UsesSecret("db") || tt.spec.UsesSecret("other") {
			t.Errorf("%s: want it to use only db", what)
		}

		resolved := tt.spec.WithSecrets(SecretValues{"db": {"password": []byte("hunter2")}})
		if tt.spec.Sensitive() != tt.sensitive || resolved.Sensitive() != tt.sensitive {
			t.Errorf("%s: want sensitive to be %t with and without the values", what, tt.sensitive)
		}
	}
}

func TestFilePerm_isPrivateForSecrets(t *testing.T) {
	for file, want := range map[File]fs.FileMode{
		{}:                              0o644,
		{Sensitive: true}:               0o600,
		{ValueFrom: fromSecret("db")}:   0o600,
		{Sensitive: true, Mode: "0440"}: 0o440,
	} {
		if got, err := file.Perm(); got != want || err != nil {
			t.Errorf("%+v: got %v, %v, want %v", file, got, err, want)
		}
	}
}

func TestEmptyValues_staySensitive(t *testing.T) {
	for _, value := range []any{EnvVar{Sensitive: true}, File{Sensitive: true}} {
		if text, err := yaml.Marshal(value); !strings.Contains(string(text), "sensitive: true") {
			t.Errorf("got %s, %v", text, err)
		}
	}
}

func TestRedacted_hidesEveryValue(t *testing.T) {
	jail := &Jail{Spec: Spec{
		Env:   slices.Repeat([]EnvVar{{Value: "hunter2", Sensitive: true}}, 2),
		Files: slices.Repeat([]File{{Content: "hunter2", Sensitive: true}}, 2),
	}}

	if got := fmt.Sprint(jail.Redacted()); strings.Contains(got, "hunter2") {
		t.Errorf("got %s", got)
	}
}

func TestWithSecrets_leavesTheArgumentsOfTheDocument(t *testing.T) {
	spec := Spec{Args: []string{"$(A)"}, Env: []EnvVar{{Name: "A", ValueFrom: fromSecret("db")}}}

	got := spec.WithSecrets(SecretValues{"db": {"password": []byte("hunter2")}})
	if got.Args[0] != "hunter2" || spec.Args[0] != "$(A)" {
		t.Errorf("got %v, and the document has %v", got.Args, spec.Args)
	}
}
