package handler

import (
	"context"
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
