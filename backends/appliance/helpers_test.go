package appliance

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/appliancetest"
)

// reportOf compares a document with the host at root. Other sections than instance and
// network are only in the report if they are declared.
func reportOf(tb testing.TB, text, root string) drift.Report {
	tb.Helper()
	var all drift.Report
	for _, x := range targets(appliancetest.ParseSpec(tb, text), observe.NewInspector(env(root, appliancetest.NoCommands{TB: tb}))) {
		if !slices.Contains([]string{"instance", "network"}, x.ID()) && !strings.Contains(text, x.ID()+":") {
			continue
		}
		all = append(all, drift.Check(tb.Context(), x).Before...)
	}
	return all
}

// verdicts formats a report as short lines.
func verdicts(r drift.Report) string {
	var b strings.Builder
	for _, f := range r {
		fmt.Fprintf(&b, "%s %s\n", f.Path, f.Verdict)
	}
	return b.String()
}
