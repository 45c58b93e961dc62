package running

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/systemd"
)

// The package manager finishes at 100 µs of the monotonic clock.
const appliedAt = 100 * time.Microsecond

// events returns the properties for the times at which a unit began to start, was up, lost its process and went down.
func events(start, up, exit, down int) string {
	return fmt.Sprintf(" InactiveExitTimestampMonotonic=%d ActiveEnterTimestampMonotonic=%d ExecMainExitTimestampMonotonic=%d ActiveExitTimestampMonotonic=%d",
		start, up, exit, down)
}

// hostWith returns a host whose only service has the properties that state returns, in addition to some defaults.
func hostWith(name string, state func() string) Host {
	run := func(_ context.Context, cmd command.Cmd) ([]byte, error) {
		switch {
		case cmd.Argv[0] != "systemctl", state() == "":
			return nil, errors.New("no answer")
		case cmd.Argv[1] == "list-units":
			return []byte(name + " loaded active running\n"), nil
		}

		properties := "Id=" + name + " LoadState=loaded UnitFileState=enabled Type=simple InvocationID=new ActiveState=active " + state()

		return []byte("Id=-.slice\n\n" + strings.Join(strings.Fields(properties), "\n")), nil
	}

	return Host{Run: command.RunnerFunc(run), Verifier: systemd.Verifier{Window: systemd.DefaultWindow}}
}

func TestWatch(t *testing.T) {
	const (
		up       = "SubState=running"
		failed   = "ActiveState=failed Result=exit-code"
		inactive = "ActiveState=inactive Result=success"
	)

	change := func(before string, seconds int, after string) func(int) string {
		return func(now int) string { return map[bool]string{false: before, true: after}[now >= seconds] }
	}
	always := func(state string) func(int) string { return change("", 0, state) }

	for name, tt := range map[string]struct {
		state   func(second int) string
		flaps   bool
		seconds int // until the verdict
		wantErr string
	}{
		"not restarted":          {state: always("InvocationID=old")},
		"restarted":              {state: always(up), seconds: 30},
		"dies after 15 s":        {state: change(up, 15, failed+events(90, 91, 200, 201)), seconds: 15, wantErr: "unit failed"},
		"fails to start":         {state: always(failed + events(120, 1, 130, 110)), wantErr: "unit failed"},
		"stopped by a package":   {state: always(inactive + events(1, 2, 91, 90)), seconds: 10, wantErr: "stays stopped"},
		"exits at once":          {state: always(inactive + events(110, 111, 120, 121)), seconds: 10, wantErr: "stays stopped"},
		"stopped by someone":     {state: change(up, 5, inactive+events(90, 91, 201, 200)), seconds: 30},
		"fails when stopped":     {state: change(up, 5, failed+events(90, 91, 201, 200)), seconds: 30},
		"killed by its watchdog": {state: change(up, 5, "ActiveState=failed Result=watchdog"+events(90, 91, 201, 200)), seconds: 5, wantErr: "unit failed"},
		"finishes its work":      {state: always(inactive + " InvocationID=old" + events(1, 2, 90, 91))},
		"idle behind a socket":   {state: always(inactive + " TriggeredBy=web.socket" + events(1, 2, 91, 90))},
		"not enabled":            {state: always(inactive + " UnitFileState=disabled" + events(1, 2, 91, 90))},
		"no longer shipped":      {state: always(failed + " LoadState=not-found")},
		"a bad unit file":        {state: always("LoadState=bad-setting"), wantErr: "bad setting"},
		"crashes once":           {state: change(up, 5, "NRestarts=1"), seconds: 35},
		"crashes every 15 s":     {state: func(now int) string { return fmt.Sprint("NRestarts=", now/15) }, seconds: 45, wantErr: "restarted by systemd"},
		"crashed before too":     {state: func(now int) string { return fmt.Sprint("NRestarts=", now/3) }, flaps: true, seconds: 30},
		"waits for its database": {state: func(now int) string { return fmt.Sprint("NRestarts=", min(now, 5)) }, seconds: 35},
		"starts slowly":          {state: change("ActiveState=activating", 100, up), seconds: 130},
		"never starts":           {state: always("ActiveState=activating"), seconds: 301, wantErr: "still activating"},
		"systemd is silent":      {state: always(""), seconds: 31, wantErr: regression.ErrNoVerdict.Error()},
		"systemd re-executes":    {state: change("", 3, up), seconds: 33},

		// The states that each version of systemd has added, according to src/basic/unit-def.c and src/core/service.c.
		"249, restarting":           {state: change("ActiveState=activating SubState=auto-restart", 3, up), seconds: 33},
		"253, reloading":            {state: change(up, 5, "ActiveState=reloading SubState=reload-notify"), seconds: 30},
		"254, failed for a moment":  {state: change(failed+" SubState=failed-before-auto-restart", 3, up), seconds: 33},
		"254, dead for a moment":    {state: change(inactive+" SubState=dead-before-auto-restart", 15, up), seconds: 45},
		"254, queued for a restart": {state: change("ActiveState=activating SubState=auto-restart-queued", 3, up), seconds: 33},
		"254, stopped with its fds": {state: always(inactive + " SubState=dead-resources-pinned" + events(1, 2, 91, 90)), seconds: 10, wantErr: "stays stopped"},
		"257, mounting":             {state: change(up, 5, "ActiveState=refreshing SubState=mounting"), seconds: 30},
		"258, refreshing":           {state: change(up, 5, "ActiveState=refreshing SubState=refresh-extensions"), seconds: 30},
		"259, after a reload":       {state: change(up, 5, "ActiveState=reloading SubState=reload-post"), seconds: 30},
	} {
		second := 0

		h := hostWith("web.service", func() string { return tt.state(second) })
		w := h.Watch([]host.Service{{Unit: "web.service", InvocationID: "old", Flaps: tt.flaps}}, appliedAt)
		w.now = func() time.Duration { return time.Duration(second) * time.Second }
		w.start = 0
		w.pause = func(context.Context) error {
			second++
			return nil
		}

		err := w.Await(t.Context())
		if second != tt.seconds || (err == nil) != (tt.wantErr == "") || !strings.Contains(fmt.Sprint(err), tt.wantErr) {
			t.Errorf("%s: got %v after %d s", name, err, second)
		}
	}
}

func TestServices(t *testing.T) {
	justNow := fmt.Sprint(" ExecMainStartTimestampMonotonic=", command.Systemd(nil).Monotonic().Microseconds())

	for _, tt := range []struct {
		name       string
		properties string
		want       string
	}{
		{"web.service", "NRestarts=0", "[{web.service new false false}]"},
		{"web.service", "NRestarts=1" + justNow, "[{web.service new true false}]"},
		{"db@1.service", "NRestarts=0", "[{db@1.service new false true}]"},
		{"web.socket", "NRestarts=0", "[{web.socket new false false}]"},
		{"web.timer", "NRestarts=0", "[]"},
		{"run-1.service", "Transient=yes", "[]"},
		{"backup.service", "TriggeredBy=backup.timer UnitFileState=static", "[]"},
		{"sshd@1-10.0.0.1.service", "TriggeredBy=sshd.socket", "[]"},
		{"keel-apply-rollback.service", "NRestarts=0", "[]"},
	} {
		services, err := hostWith(tt.name, func() string { return tt.properties }).Services(t.Context(), []string{"db@*"})
		if got := fmt.Sprint(services); got != tt.want || err != nil {
			t.Errorf("%s with %s: got %s, %v", tt.name, tt.properties, got, err)
		}
	}
}

func TestCgroupService(t *testing.T) {
	for line, want := range map[string]string{
		"0::/system.slice/nginx.service":                                      "nginx.service",
		"0::/system.slice/system-postgresql.slice/postgresql@17-main.service": "postgresql@17-main.service",
		"0::/../../../system.slice/systemd-udevd.service/udev":                "systemd-udevd.service",
		"1:name=systemd:/system.slice/cron.service":                           "cron.service",
		"0::/lxc.payload.guest/system.slice/nginx.service":                    "",
		"0::/user.slice/user-1000.slice/user@1000.service/app.slice":          "",
	} {
		got := ""
		if m := cgroupService.FindStringSubmatch(line); m != nil {
			got = m[1]
		}

		if got != want {
			t.Errorf("%s: got %q", line, got)
		}
	}
}
