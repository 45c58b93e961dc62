package converge

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/appliancetest"
)

// The server still replicates and takes writes, but the spec has promoted it.
func TestPlanReadOnly_roleDrifts(t *testing.T) {
	var (
		role     = drift.Path{"database", "server", "role"}
		readOnly = drift.Path{"database", "server", "read_only"}
	)

	p := &plan{
		task: &task{Options: &Options{}, fields: []drift.Path{readOnly}},
		spec: appliancetest.ParseSpec(t, "version: 1\ndatabase: {server: {engine: mariadb, role: primary}}"),
		report: drift.Compare(
			drift.State{{Path: readOnly, Value: true}},
			drift.State{{Path: readOnly, Value: false}, {Path: role, Value: "replica"}},
		),
	}

	err := planReadOnly(t.Context(), p)
	if err == nil || !strings.Contains(err.Error(), "role drifts") || len(p.changes) > 0 {
		t.Errorf("got %v, and %d changes", err, len(p.changes))
	}
}

func TestStartsReadOnly_theLastOptionWins(t *testing.T) {
	for defaults, want := range map[string]bool{
		"--read_only=ON":              true,
		"--read-only=0 --read-only":   true,
		"--read-only --read_only=OFF": false,
		"--read-only=0":               false,
		"--read-only=false":           false,
	} {
		p := &plan{host: appliancetest.HostAt(t, t.TempDir(), appliancetest.Outputs{"mariadbd": defaults})}

		if got, err := startsReadOnly(t.Context(), p); got != want || err != nil {
			t.Errorf("%s: got %t, %v", defaults, got, err)
		}
	}
}
