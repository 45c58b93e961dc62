package secret_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/secret"
)

const password = "hunter2"

func expect(t *testing.T, what string, got, want any) {
	t.Helper()

	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// expectError wants no error for "". No error may show a value.
func expectError(t *testing.T, err error, want string) {
	t.Helper()

	text := fmt.Sprint(err)
	if (err == nil) != (want == "") || !strings.Contains(text, want) || strings.Contains(text, password) {
		t.Fatalf("got %v, want %q", err, want)
	}
}

func document(values map[string]string) *apijail.Secret {
	return &apijail.Secret{Metadata: apijail.Metadata{Name: "db"}, StringData: values}
}

// having knows only the Secret db.
func having(values map[string]string) secret.Lookup {
	none := func(name string) (apijail.SecretData, error) { return nil, secret.Missing(name) }

	return secret.Lookup(none).With("db", document(values).Values())
}

func specOf(t *testing.T, text string) *apijail.Spec {
	var spec apijail.Spec
	expectError(t, json.Unmarshal([]byte(text), &spec), "")

	return &spec
}

const (
	asVariable = `{"env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "db", "key": "a"}}}]}`
	asFile     = `{"files": [{"path": "/a", "valueFrom": {"secretKeyRef": {"name": "db", "key": "a"}}}]}`
	asLogin    = `{"imagePullSecrets": [{"name": "db"}]}`
	forBackup  = `{"volumes": [{"name": "data", "backup": {"secret": "db", "every": "1h"}}]}`

	loginKey = ".dockerconfigjson"
)

func TestBind_refuses(t *testing.T) {
	for _, tt := range []struct{ name, spec, key, value, want string }{
		{"a missing key", asVariable, "b", password, "does not exist"},
		{"a variable with NUL", asVariable, "a", password + "\x00", "is not text"},
		{"a binary variable", asVariable, "a", password + "\xff", "is not text"},
		{"no binary file", asFile, "a", "\x00\xff", ""},
		{"too much", asFile, "a", strings.Repeat("x", 192<<10+1), "more than 192 KiB"},
		{"a login that is not JSON", asLogin, loginKey, password, "must be JSON"},
		{"a login without a registry", asLogin, loginKey, "{}", "must be JSON"},
		{"a repository that runs a program", forBackup, apijail.RepositoryKey, "rclone:" + password, "for a backup"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := secret.Bind(specOf(t, tt.spec), having(map[string]string{tt.key: tt.value}))
			expectError(t, err, tt.want)
		})
	}
}

func TestBind_selectsOnlyWhatIsReferredTo(t *testing.T) {
	const login = `{"auths": {"example.org": {}}}`

	lookup := having(map[string]string{"a": password, "b": "other", loginKey: login})

	for spec, want := range map[string]apijail.BoundSecrets{
		"{}":       {},
		asVariable: {Values: apijail.SecretValues{"db": {"a": []byte(password)}}},
		asLogin:    {Logins: apijail.Logins{[]byte(login)}},
	} {
		bound, err := secret.Bind(specOf(t, spec), lookup)
		expectError(t, err, "")
		expect(t, spec, bound, want)
	}

	repository := map[string]string{apijail.RepositoryKey: "/srv", apijail.PasswordKey: password}

	bound, err := secret.Bind(specOf(t, forBackup), having(repository))
	expectError(t, err, "")
	expect(t, "for a backup", bound.Values["db"], document(repository).Values())
}

func TestBind_saysWhichFailuresAllowAChange(t *testing.T) {
	for _, spec := range []string{asVariable, asLogin, forBackup} {
		_, err := secret.Bind(specOf(t, strings.ReplaceAll(spec, "db", "gone")), having(nil))
		expect(t, "about another than db", secret.IsAboutAnother(err, "db"), true)
		expect(t, "about another than gone", secret.IsAboutAnother(err, "gone"), false)
	}

	_, lostKey := secret.Bind(specOf(t, asVariable), having(nil))
	_, binary := secret.Bind(specOf(t, asVariable), having(map[string]string{"a": "\x00"}))
	replacing := []string{"jail/web"}

	expect(t, "a lost key is about another", secret.IsAboutAnother(lostKey, "db"), false)
	expect(t, "expected for the replaced user", secret.IsExpected(lostKey, "jail/web", replacing), true)
	expect(t, "expected for another user", secret.IsExpected(lostKey, "jail/other", replacing), false)
	expect(t, "a bad value is expected", secret.IsExpected(binary, "jail/web", replacing), false)
}

func TestCompare_findsChangesAndShowsNoValue(t *testing.T) {
	stored := document(map[string]string{"a": password}).Values()

	for name, values := range map[string]map[string]string{
		"same":    {"a": password},
		"changed": {"a": password + "2"},
		"added":   {"a": password, "b": password},
		"removed": {},
	} {
		comparison := secret.Compare(document(values), jailapi.SecretStatus{Name: "db"}, stored, nil)
		expect(t, name+": has steps", len(comparison.Steps) > 0, name != "same")

		for _, field := range slices.Concat(comparison.Declared, comparison.Observed) {
			expect(t, name+": shows a value", strings.Contains(fmt.Sprintf("%s", field.Value), password), false)
		}
	}
}

func TestBind_checksLaterEntriesToo(t *testing.T) {
	const ref = `{"valueFrom": {"secretKeyRef": {"name": "db", "key": "a"}}}`

	lookup := having(map[string]string{"a": strings.Repeat("\x00", 100<<10), loginKey: `{"auths": {"a": {}}}`})

	for want, spec := range map[string]string{
		"is not text":       `{"env": [{"name": "PLAIN"}, ` + ref + `]}`,
		"more than 192 KiB": `{"files": [` + ref + `, ` + ref + `]}`,
		"for a backup":      `{"volumes": [{}, {"backup": {"secret": "db"}}]}`,
		"secret gone":       `{"imagePullSecrets": [{"name": "db"}, {"name": "gone"}]}`,
	} {
		_, err := secret.Bind(specOf(t, spec), lookup)
		expectError(t, err, want)
	}
}

func TestPasswords_mustNotBeEmpty(t *testing.T) {
	users := map[string]string{"ann": password, "bob": ""}
	spec := &apijail.IngressSpec{Access: []apijail.AccessRule{{BasicAuth: &apijail.BasicAuth{Secret: "db"}}}}

	files, err := secret.PasswordFiles(spec, having(users))
	expectError(t, err, "empty password")
	expect(t, "files", len(files), 0)

	expectError(t, secret.CheckForIngresses(document(users), []string{"ingress/a"}), "ingress/a would break")
	expectError(t, secret.CheckForIngresses(document(users), nil), "")
}
