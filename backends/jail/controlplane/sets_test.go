package controlplane

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

func TestCheckSet_judgesWithTheSecretsOfTheSet(t *testing.T) {
	f := start(t)

	doc := jailDoc("db", "unused")
	doc.Spec.Image = "registry.example/db:1"
	doc.Spec.Env = []apijail.EnvVar{{
		Name:      "PASSWORD",
		ValueFrom: &apijail.ValueSource{SecretKeyRef: apijail.SecretKeyRef{Name: "db", Key: "password"}},
	}}

	password := &apijail.Secret{
		APIVersion: apijail.APIVersion,
		Kind:       apijail.SecretKind,
		Metadata:   apijail.Metadata{Name: "db"},
		StringData: map[string]string{"password": "hunter2"},
	}

	for want, secrets := range map[string][]*apijail.Secret{
		"secret db does not exist":          nil,
		"no node is alive to resolve image": {password},
	} {
		set := jailapi.Set{Jails: []*apijail.Jail{&doc}, Secrets: secrets}

		var verdicts []jailapi.Verdict
		must(0, f.operator.Call(t.Context(), jailapi.CheckSet, "", set, &verdicts))

		if got := verdicts[0].Refusal; !strings.Contains(got, want) {
			t.Errorf("got %q, want %s", got, want)
		}
	}

	if stored := f.jails(); len(stored) > 0 {
		t.Errorf("the check has stored %+v", stored)
	}
}

func TestLockApplication_endsWhenItsHolderIsRevoked(t *testing.T) {
	f := start(t)

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()

	method, path := jailapi.Expand(jailapi.LockApplication, "shop")

	held := must(f.client(f.enrol("operator", "eve")).Do(ctx, method, path, nil))
	defer func() { _ = held.Body.Close() }()

	f.expect(jailapi.LockApplication, "shop", nil, "another command")
	f.expect(jailapi.Revoke, "eve", nil, "<nil>")

	if _, err := io.ReadAll(held.Body); err != nil {
		t.Error(err)
	}
}
