package restart_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
)

func TestAfter_reloadOfNginx(t *testing.T) {
	const (
		master   = "nginx: master process /usr/sbin/nginx"
		children = "proc/7/task/7/children"
	)

	for name, tt := range map[string]struct {
		program  string
		blocked  string
		workers  string // after the reload
		rejected bool
	}{
		"accepted":            {master, "0000", "8 9 10", false},
		"rejected":            {master, "0000", "8 9", true},
		"an old worker exits": {master, "0000", "9", true},
		"still busy":          {master, "6a07", "8 9", false},
		"unknown workers":     {master, "0000", "", false},
		"another program":     {"sshd", "0000", "8 9", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.boot(t)
			f.Systemd.Add(t, "a.service", contract.SystemdUnit{Type: "simple", Reloads: true})

			status := "Name:\tnginx\nState:\tS (sleeping)\nShdPnd:\t0000\nSigBlk:\t" + tt.blocked + "\n"
			contract.Files("proc/7/cmdline", tt.program, "proc/7/status", status, children, "8 9")(t, f.Env.Root)

			pending := f.pending(runner(func(ctx context.Context, c command.Cmd) ([]byte, error) {
				if c.Argv[1] == "reload" {
					contract.Files(children, tt.workers)(t, f.Env.Root)
				}

				out, err := f.Systemd.Run(ctx, c)

				return append(out, "MainPID=7\n"...), err
			}))

			for run := range 2 { // a rejected reload remains pending
				target := after(pending, change{&f.value, f.write}, restart.Units{Reload: []string{"a.service"}}, nil)

				err := drift.Ensure(t.Context(), target, drift.Options{}).Err
				if (err != nil) != tt.rejected || strings.Contains(fmt.Sprint(err), "nginx rejected") != tt.rejected {
					t.Errorf("%s, run %d: got %v", name, run, err)
				}
			}
		})
	}
}
