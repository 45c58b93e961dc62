package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/plugin"
)

func TestApply_warnsOfNewObstacles(t *testing.T) {
	for _, tt := range []struct {
		name       string
		have, want string // the text of the note, which is also the obstacle
		flag       string
		warning    string
		checks     int
	}{
		{name: "a new one", want: "blocked", warning: "Warning: after this change: blocked\n", checks: 2},
		{name: "another one", have: "slow", want: "blocked", warning: "Warning: after this change: blocked\n", checks: 2},
		{name: "an old one", have: "blocked", want: "blocked and more", checks: 2},
		{name: "no change", have: "blocked", want: "blocked", checks: 1},
		{name: "a dry run", want: "blocked", flag: "--dry-run"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			f.have["a"] = tt.have

			file := f.write("notes.yaml", "kind: Note\nname: a\nwant: "+tt.want+"\n")
			args := append([]string{"apply", "--root", f.dir, "-f", file}, strings.Fields(tt.flag)...)

			var out, errs safeBuffer
			var checks int

			a := f.app(&out, &errs, args...)
			a.set.Backends.Register("jails", plugin.Backend{
				Name: "jails",
				CheckHost: func(context.Context, plugin.Env) string {
					checks++
					return strings.TrimSuffix(f.have["a"], " and more")
				},
			})

			if code := a.run(t.Context()); code != 0 || errs.String() != tt.warning || checks != tt.checks {
				t.Errorf("exit code %d after %d checks, with:\n%s", code, checks, &errs)
			}
		})
	}
}
