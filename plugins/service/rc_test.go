package service

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/recorded"
)

// The tests cannot run OpenRC or FreeBSD, so these are transcripts. Those of OpenRC
// 0.45 were recorded on a Debian in a chroot. Those of FreeBSD follow service(8) and
// rc.subr of FreeBSD 15.

const openrcList = "db =  crashed \nweb =  started 00:00:12 (0)\ncron =  stopped \nnet =  inactive \n"

func alpine(t *testing.T) string {
	t.Helper()
	root := t.TempDir()
	write(t, root, "run/openrc/softlevel", "default\n")
	for _, name := range []string{"web", "db", "cron", "net", "old"} {
		write(t, root, "etc/init.d/"+name, "#!/sbin/openrc-run\n")
	}
	write(t, root, "etc/runlevels/default/web", "-> /etc/init.d/web")
	write(t, root, "etc/runlevels/boot/cron", "-> /etc/init.d/cron")
	write(t, root, "etc/runlevels/shutdown/db", "-> /etc/init.d/db")
	return root
}

func status(stdout string) recorded.Exchange {
	return recorded.Exchange{Cmd: command.Cmd{Argv: []string{"rc-status", "--format", "ini", "--servicelist"}}, Stdout: stdout}
}

// run ensures a service and returns the result.
func run(t *testing.T, root string, script []recorded.Exchange, params map[string]string) drift.Result {
	t.Helper()
	machine := &recorded.Runner{Script: script}
	res := drift.Ensure(t.Context(), contract.Machine(t, root, machine).Target(handler.Spec{ID: "sample", Handler: New(), Params: params}), drift.Options{})
	if err := machine.Left(); err != nil {
		t.Error(err)
	}
	return res
}

func TestOpenRC_transcripts(t *testing.T) {
	for _, c := range []struct {
		name, unit, setting, value string
		script                     []recorded.Exchange
		changed                    bool
		link, wantErr              string
	}{
		{name: "it is enabled", unit: "web", setting: enabled, value: "true", link: "etc/runlevels/default/web"},
		{name: "it is enabled at boot", unit: "cron.service", setting: enabled, value: "true", link: "etc/runlevels/boot/cron"},
		{name: "a service of the shutdown is not", unit: "db", setting: enabled, value: "true", changed: true, link: "etc/runlevels/default/db"},
		{name: "disable", unit: "web", setting: enabled, value: "false", changed: true, link: "-etc/runlevels/default/web"},
		{name: "it runs", unit: "web", setting: active, value: "true", script: []recorded.Exchange{status(openrcList)}},
		{name: "it crashed", unit: "db", setting: active, value: "true", changed: true, script: []recorded.Exchange{
			status(openrcList), {Cmd: command.Cmd{Argv: []string{"rc-service", "--", "db", "start"}}, Stdout: " * Starting db ... [ ok ]\n"},
			status("db =  started \n"),
		}},
		{name: "stop", unit: "web", setting: active, value: "false", changed: true, script: []recorded.Exchange{
			status(openrcList), {Cmd: command.Cmd{Argv: []string{"rc-service", "--", "web", "stop"}}, Stdout: " * Stopping web ... [ ok ]\n"},
			status("web =  stopped \n"),
		}},
		{name: "a response without it", unit: "old", setting: active, value: "false", script: []recorded.Exchange{status(openrcList)}, wantErr: "rc-status does not list it"},
		{name: "no such service", unit: "nope", setting: active, value: "false", wantErr: "there is no nope in /etc/init.d"},
		{name: "a timer", unit: "web.timer", setting: active, value: "true", wantErr: "there is no web.timer in /etc/init.d"},
		{name: "mask", unit: "web", setting: masked, value: "true", wantErr: "only systemd can mask a unit"},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := alpine(t)
			res := run(t, root, c.script, map[string]string{"unit": c.unit, c.setting: c.value})
			check(t, res, c.changed, c.wantErr)
			link, gone := strings.CutPrefix(c.link, "-")
			if _, err := os.Lstat(filepath.Join(root, link)); os.IsNotExist(err) != gone {
				t.Errorf("symlink %s: %v, want it gone: %t", link, err, gone)
			}
		})
	}
}

func check(t *testing.T, res drift.Result, changed bool, wantErr string) {
	t.Helper()
	if res.Changed != changed || (res.Err == nil) != (wantErr == "") || res.Err != nil && !strings.Contains(res.Err.Error(), wantErr) {
		t.Errorf("changed %t, error %v; want %t and %q", res.Changed, res.Err, changed, wantErr)
	}
}

func service(stdout string, code int, argv ...string) recorded.Exchange {
	x := recorded.Exchange{Cmd: command.Cmd{Argv: append([]string{"service"}, argv...)}, Stdout: stdout}
	if code != 0 {
		x.Err = &command.ExitError{Code: code}
	}
	return x
}

func listed(list string) recorded.Exchange {
	argv := []string{"ps", "-ax", "-o", "pid=", "-o", "ppid=", "-o", "etimes=", "-o", "comm="}
	return recorded.Exchange{Cmd: command.Cmd{Argv: argv}, Stdout: list}
}

func TestFreeBSD_transcripts(t *testing.T) {
	const list = "/etc/rc.d/syslogd\n/usr/local/etc/rc.d/nginx\n"
	running := service("nginx is running as pid 99.\n", 0, "nginx", "onestatus")
	for _, c := range []struct {
		name, unit, setting, value string
		script                     []recorded.Exchange
		changed                    bool
		wantErr                    string
	}{
		{name: "it is enabled", unit: "nginx", setting: enabled, value: "true", script: []recorded.Exchange{service(list, 0, "-e")}},
		{name: "enable", unit: "sshd", setting: enabled, value: "true", changed: true, script: []recorded.Exchange{
			service(list, 0, "-e"), service("sshd enabled in /etc/rc.conf\n", 0, "sshd", "enable"),
			service(list+"/etc/rc.d/sshd\n", 0, "-e"),
		}},
		{name: "nothing is listed", unit: "sshd", setting: enabled, value: "false", script: []recorded.Exchange{service("", 0, "-e")}, wantErr: "service -e returned an empty list, which is not plausible"},
		{name: "it runs", unit: "sshd.service", setting: active, value: "true", script: []recorded.Exchange{service("sshd is running as pid 741.\n", 0, "sshd", "onestatus"), listed("741 1 60 sshd\n")}},
		{name: "daemon restarts it again and again", unit: "sshd", setting: active, value: "true", wantErr: "service failed", script: slices.Repeat(
			[]recorded.Exchange{service("sshd is running as pid 741.\n", 0, "sshd", "onestatus"), listed("741 1 60 daemon\n")}, 5)},
		{name: "start", unit: "nginx", setting: active, value: "true", changed: true, script: []recorded.Exchange{
			service("nginx is not running.\n", 1, "nginx", "onestatus"), service("nginx is not running.\n", 1, "nginx", "onestatus"), // an error is not cached
			service("Starting nginx.\n", 0, "nginx", "onestart"),
			running, listed(""), running, listed(""), running, listed(""),
		}},
		{name: "a script without status", unit: "sshd", setting: active, value: "false", wantErr: "active", script: []recorded.Exchange{{
			Cmd: command.Cmd{Argv: []string{"service", "sshd", "onestatus"}},
			Err: &command.ExitError{Code: 1, Stderr: "/etc/rc.d/sshd: unknown directive 'onestatus'.\n"},
		}}},
		{name: "a root that is reached by chroot", unit: "sshd", setting: active, value: "true", script: []recorded.Exchange{{
			Cmd: command.Cmd{Argv: []string{"service", "sshd", "onestatus"}}, Err: &command.EntryError{Into: "root /jail", Reason: "x"},
		}}},
		{name: "no such service", unit: "nope", setting: enabled, value: "false", wantErr: "there is no nope in /etc/rc.d and /usr/local/etc/rc.d"},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := t.TempDir()
			for _, name := range []string{"etc/rc.subr", "etc/rc.d/sshd", "usr/local/etc/rc.d/nginx"} {
				write(t, root, name, "")
			}
			check(t, run(t, root, c.script, map[string]string{"unit": c.unit, c.setting: c.value}), c.changed, c.wantErr)
		})
	}
}

func TestFind_namesWhatIsMissing(t *testing.T) {
	declared, _, err := New().Observe(t.Context(), contract.Call(t, t.TempDir(), nil, map[string]string{"unit": "web", enabled: "true"}).Request)
	if err == nil || !strings.Contains(err.Error(), "no supported init system found: need systemd, OpenRC or FreeBSD rc") || errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v, %v", declared, err)
	}
}

func TestFreeBSD_recordsTheUndoFirst(t *testing.T) {
	for _, tt := range []struct{ unit, active, want string }{
		{"sshd", "false", "[service sshd onestart] [service sshd onestop] true"},
		{"cron", "true", "[service cron onestop] [service cron onestart] false"},
	} {
		h := hosttest.NewFreeBSD(t)
		h.Write("/etc/rc.d/"+tt.unit, "")

		full := host.RecorderFunc(func(_ context.Context, c host.Change) error {
			return fmt.Errorf("%v %v %t", c.Command, c.Redo, c.Deferred)
		})

		machine := contract.Machine(t, h.Root, h).WithUndo(full)

		spec := handler.Spec{ID: "sample", Handler: New(), Params: map[string]string{"unit": tt.unit, active: tt.active}}
		h.ExpectError(drift.Ensure(t.Context(), machine.Target(spec), drift.Options{}).Err, tt.want)

		if h.Ran() != "" {
			t.Errorf("ran %s", h.Ran())
		}
	}
}

func TestOpenRC_recordsHowToUndoAStart(t *testing.T) {
	state := "stopped"

	run := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
		if c.Argv[0] == "rc-service" {
			state = "started"
		}

		return []byte("web = " + state + "\n"), nil
	})

	spec := handler.Spec{Handler: New(), Params: map[string]string{"unit": "web", active: "true"}}

	records, _ := contract.Recorded(t, alpine(t), run, spec)
	if len(records) != 1 || strings.Join(records[0].Command, " ") != "rc-service -- web stop" {
		t.Errorf("got %+v", records)
	}
}
