package handler

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
)

// talkative is a handler that quotes a password wherever it can.
type talkative struct{ lamp }

func (talkative) Describe(map[string]string) Resource {
	return Resource{Objects: []Object{{ID: File("/etc/app")}}, Step: "write swordfish"}
}

func (talkative) Preview(context.Context, Request) (Preview, error) {
	return Preview{Texts: drift.Texts{Declared: []byte("swordfish")}}, nil
}

func TestTarget_withholdsSensitiveParameters(t *testing.T) {
	for _, sensitive := range []bool{false, true} {
		l := newLamp()
		setting := l.target(t, talkative{l}, nil).(*target)
		setting.spec.Sensitive = sensitive

		for name, shown := range map[string]string{
			"preview": string(setting.Texts(t.Context()).Declared),
			"step":    text(setting.spec, nil),
			"value":   (&Values{Sensitive: setting.request().Sensitive}).Show("swordfish"),
		} {
			if strings.Contains(shown, "swordfish") == sensitive {
				t.Errorf("sensitive = %v: the %s is %q", sensitive, name, shown)
			}
		}
	}
}

type quoting struct{ talkative }

func (quoting) Preview(context.Context, Request) (Preview, error) {
	return Preview{}, errors.New("swordfish is invalid")
}

func TestTexts_withholdsTheErrorOfASensitivePreview(t *testing.T) {
	for _, sensitive := range []bool{false, true} {
		setting := newLamp().target(t, quoting{}, nil).(*target)
		setting.spec.Sensitive = sensitive

		if got := setting.Texts(t.Context()).Withheld; strings.Contains(got, "swordfish") == sensitive {
			t.Errorf("sensitive: %t; got %q", sensitive, got)
		}
	}
}

func TestCheckWorldSearchable(t *testing.T) {
	m := newLamp().target(t, lamp{}, nil).(*target).executor

	err := errors.Join(
		os.MkdirAll(m.root+"/open/closed/open", 0o700),
		os.Chmod(m.root+"/open", 0o711),
		os.Chmod(m.root+"/open/closed", 0o754),
		os.Chmod(m.root+"/open/closed/open", 0o755),
		os.Symlink("closed/a", m.root+"/open/link"),
		os.Symlink("loop", m.root+"/open/loop"),
	)
	if err != nil {
		t.Fatal(err)
	}

	for name, want := range map[string]bool{
		"/open/a":                true,
		"/open/closed/a":         false,
		"/open/closed/open/a":    false,
		"/open/closed/missing/a": false,
		"/open/link":             false,
		"/open/loop":             false,
	} {
		if err := CheckWorldSearchable(&m.tree.View, name); (err == nil) != want {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
