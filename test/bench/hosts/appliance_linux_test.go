package hosts

import (
	"fmt"
	"os"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
)

// BenchmarkApplianceDiff compares drift detection on an appliance that is in sync. Before
// that, both programs must notice a manual edit.
func BenchmarkApplianceDiff(b *testing.B) {
	progress("boot an appliance with Puppet")
	h := machine.Boot(b, machine.Options{Name: "blog", Prepare: install})
	setup, err := os.ReadFile("appliance.sh")
	if err != nil {
		b.Fatal(err)
	}
	h.Exec(b, "sh", "-euc", string(setup))
	compare(b, h, "appliance drift check",
		&program{name: "`keel diff`", argv: []string{"keel", "diff"}},
		&program{name: "`puppet apply --noop`", argv: []string{"puppet", "apply", "--noop", "/srv/appliance.pp"}})
}

// compare runs Keel and a peer alternately, prints a table and reports the ratio of the medians.
// The others only appear in the table.
func compare(b *testing.B, h *machine.Host, title string, keel, peer *program, others ...*program) {
	b.Helper()
	all := append([]*program{keel, peer}, others...)
	for range *runs {
		for _, p := range all {
			p.runs = append(p.runs, measure(b, h, p.argv))
		}
	}
	fmt.Printf("\n| %s | time | CPU time of the host |\n|---|---|---|\n", title)
	for _, p := range all {
		cpu := spread(p.runs, "%.3f s", func(c cost) float64 { return c.cpu.Seconds() })
		fmt.Printf("| %s | %s | %s |\n", p.name, spread(p.runs, "%.3f s", func(c cost) float64 { return c.took.Seconds() }), cpu)
	}
	median := *runs / 2 // spread has sorted the runs by time
	b.ReportMetric(float64(all[1].runs[median].took)/float64(all[0].runs[median].took), "x-faster")
}
