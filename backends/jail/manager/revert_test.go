package manager

import (
	"fmt"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestReverted_remembersThatTheLogMayHoldSecrets(t *testing.T) {
	for _, had := range []bool{false, true} {
		for _, has := range []bool{false, true} {
			tried := Record{
				Spec:       &apijail.Jail{Spec: apijail.Spec{Env: []apijail.EnvVar{{Sensitive: has}}}},
				HadSecrets: had,
				Trial:      &Trial{Previous: &Record{Spec: new(apijail.Jail)}},
			}

			if got := reverted(tried, "failed").HadSecrets; got != (had || has) {
				t.Errorf("had secrets %t, has secrets %t: got %t", had, has, got)
			}
		}
	}
}

func TestTrial_needsAVersionToRevertTo(t *testing.T) {
	for want, trial := range map[string]*Trial{
		"<nil>":              nil,
		"unknown stage":      {Stage: "later"},
		"lacks its previous": {Stage: Probing},
		"has no spec":        {Stage: Probing, Previous: new(Record)},
	} {
		if err := trial.validate("db"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
