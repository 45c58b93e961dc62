package systemd

import (
	"strings"
	"testing"
)

func TestDiagnose_withholdsTheLogOfASensitiveUnit(t *testing.T) {
	v := Verifier{Sensitive: func(unit string) bool { return unit == "vault" }}
	client := timeline(`{"MESSAGE":"hunter2","_SYSTEMD_INVOCATION_ID":"a"}`)

	for unit, shown := range map[string]bool{"web": true, "vault": false} {
		err := v.Diagnose(t.Context(), client, unit, State{ActiveState: "failed", InvocationID: "a"})
		if strings.Contains(err.Error(), "hunter2") != shown {
			t.Errorf("%s: got %v", unit, err)
		}
	}
}
