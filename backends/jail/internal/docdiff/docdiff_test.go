package docdiff

import (
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

func TestCompare_withholdsWhatEitherSideCallsSensitive(t *testing.T) {
	plain := apijail.Spec{Env: []apijail.EnvVar{{Name: "A", Value: "hunter2"}}}
	sensitive := apijail.Spec{Env: []apijail.EnvVar{{Name: "A", Value: "hunter2", Sensitive: true}}}

	for name, tt := range map[string]struct {
		declared, stored apijail.Spec
		shown            bool
	}{
		"neither":           {plain, plain, true},
		"both":              {sensitive, sensitive, false},
		"only the declared": {sensitive, plain, false},
		"only the stored":   {plain, sensitive, false},
		"it is removed":     {apijail.Spec{}, sensitive, false},
	} {
		got := compact(Compare(tt.declared, tt.stored, true, jailapi.Field{}, nil))
		if strings.Contains(got, "hunter2") != tt.shown {
			t.Errorf("%s: got %s", name, got)
		}
	}
}

func TestWithoutPEM_hidesTheKeyAndTheCertificate(t *testing.T) {
	var doc apijail.Ingress
	doc.Spec.TLS.Key = "hunter2"
	doc.Spec.TLS.Certificate = "a certificate with hunter2"

	got := WithoutPEM(doc).Spec.TLS
	if strings.Contains(got.Key+got.Certificate, "hunter2") || got.Key == got.Certificate {
		t.Errorf("got %+v, want two different digests", got)
	}
}

func TestCompare_withholdsAListWithOneSensitiveItem(t *testing.T) {
	spec := apijail.Spec{Files: []apijail.File{{Path: "/a"}, {Path: "/b", Content: "hunter2", Sensitive: true}, {Path: "/c"}}}

	got := compact(Compare(spec, nil, false, jailapi.Field{}, nil))
	if strings.Contains(got, "hunter2") || !strings.Contains(got, "different") {
		t.Errorf("got %s", got)
	}
}
