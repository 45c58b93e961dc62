package heap

import (
	"strings"
	"testing"
)

func TestPrefersFastStart(t *testing.T) {
	for line, want := range map[string]bool{
		"status":                          true,
		"logs ui":                         true,
		"--version":                       true,
		"jail-agent proxy socket":         true,
		"jail-agent":                      false,
		"jail-monitor log pid runc":       false,
		"controlplane":                    false,
		"--config keel.yaml controlplane": false,
	} {
		if got := prefersFastStart(strings.Fields(line)); got != want {
			t.Errorf("keel %s: got %t, want %t", line, got, want)
		}
	}
}
