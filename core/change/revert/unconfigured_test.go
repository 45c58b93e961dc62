package revert

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
)

func (*onePackage) NewServices(context.Context, handler.Request, []handler.ObjectState) ([]string, error) {
	return []string{"new.service", "unlisted.service"}, nil
}

func TestRollback_stopsTheServiceOfAPackageThatRemains(t *testing.T) {
	const (
		stopped   = "stop new.service, disable new.service, restart old.service"
		restarted = "restart new.service, restart old.service"
	)

	needed := onePackage{previewErr: &handler.KeptError{}}

	for name, tt := range map[string]struct {
		pkg    onePackage
		mode   Mode
		active []string
		want   string
	}{
		"needed":            {pkg: needed, mode: Rollback, want: stopped},
		"the removal fails": {pkg: onePackage{restoreErr: errors.New("locked")}, mode: Rollback, want: stopped},
		"removed":           {mode: Rollback, want: restarted},
		"it ran before":     {pkg: needed, mode: Rollback, active: []string{"new.service"}, want: restarted},
		"an undo":           {pkg: needed, mode: KeepLater, want: restarted},
	} {
		f := newFixture(t)
		f.Systemd.Add(t, "new.service", contract.SystemdUnit{Type: "simple"})
		f.Systemd.Add(t, "old.service", contract.SystemdUnit{Type: "simple"})
		f.add(host.UndoRecord{Reversal: &host.Reversal{Handler: "package", Objects: []map[string]string{{"ensure": "absent"}}}})

		var ran []string

		run := command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
			if slices.Contains([]string{"stop", "disable", "restart"}, c.Argv[1]) {
				ran = append(ran, c.Argv[1]+" "+c.Argv[3])
			}
			if c.Argv[1] == "disable" { // the fake systemd lacks this verb
				return nil, nil
			}

			return f.Run(ctx, c)
		})

		units := &Units{Run: run, Listed: restart.Units{Restart: []string{"new.service", "old.service"}}, Active: tt.active}
		err := errors.Join(f.plan(tt.pkg.in(Options{Mode: tt.mode})).Apply(t.Context(), units)...)

		if got := strings.Join(ran, ", "); got != tt.want || (err != nil) != (tt.want == stopped) {
			t.Errorf("%s: ran %q, %v", name, got, err)
		}
	}
}
