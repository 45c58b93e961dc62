package katasource

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
)

func TestPerm_keepsASecretPrivate(t *testing.T) {
	if got := Perm(kata.Ref{Kind: kata.Secret}); got != 0o600 {
		t.Errorf("Perm = %v, want 0600", got)
	}
}

func TestValidate_refusesWithoutQuoting(t *testing.T) {
	for want, content := range map[string]string{
		"line 1":            "password = swordfish",
		"not valid TOML":    "swordfish = 1\nswordfish = 2",
		"want at most":      "# swordfish" + strings.Repeat(" ", MaxSize),
		"of the characters": "# swordfish" + strings.Repeat("[", MaxDelimiters+1),
	} {
		got := fmt.Sprint(Validate(kata.Ref{Kind: kata.Secret}, []byte(content)))
		if !strings.Contains(got, want) || strings.Contains(got, "swordfish") {
			t.Errorf("Validate = %s, want %q and no content", got, want)
		}
	}
}

func TestNodeConfig_keepsASecretASecret(t *testing.T) {
	for kind, mode := range map[string]string{kata.Secret: "0600", kata.ConfigMap: "0644"} {
		var kc v1alpha1.KataConfig
		kc.Spec.Source.Kind = kind

		nc, _ := NodeConfig(&kc, []byte("swordfish"))
		fromSecret := len(nc.Spec.Secrets) > 0

		if nc.Spec.Params["mode"] != mode || fromSecret != (kind == kata.Secret) || strings.Contains(fmt.Sprint(nc), "swordfish") {
			t.Errorf("%s: got %+v", kind, nc.Spec)
		}
	}
}
