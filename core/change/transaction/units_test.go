package transaction

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
)

func TestSupervise_recordsWhichUnitsRanAndWhichItStopped(t *testing.T) {
	f := newFixture(t, Options{})
	f.Boot()

	for _, name := range []string{"listed", "member", "victim", "on-demand", "unrelated"} {
		f.Systemd.Add(t, name+".service", contract.SystemdUnit{Type: "simple"})
	}

	f.Systemd.Add(t, "stopped.service", contract.SystemdUnit{})
	f.Systemd.Change(t, func(s *contract.SystemdState) {
		s.Units["listed.service"].Shows = map[string]string{"ConsistsOf": "member.service"}
		s.Units["on-demand.service"].Shows = map[string]string{"UnitFileState": "static"}
	})

	f.Must(f.run(fake{
		doc: history.Document{Units: restart.Units{Restart: []string{"listed", "stopped"}}},
		do: f.script(func() {
			f.Systemd.Change(t, func(s *contract.SystemdState) {
				s.Units["victim.service"].Active = "inactive"
				s.Units["on-demand.service"].Active = "inactive"
			})
		}),
	}))

	d := history.Open(f.Tree).Latest()["a"]
	if got := fmt.Sprint(d.Running, d.Stopped); got != "[listed.service member.service victim.service] [victim.service]" {
		t.Errorf("got %s", got)
	}
}

func TestWhyIgnored(t *testing.T) {
	const job = "* * * * * root backup\n"

	f := newFixture(t, Options{})

	if got := f.tx.whyIgnored(drift.Effect{Path: "/etc/cron.d/a.b", Content: []byte(job)}); got != "" {
		t.Errorf("on another system than Debian: %s", got)
	}

	f.Write("/etc/debian_version", "13")

	for _, tt := range []struct {
		path, content string
		mode          fs.FileMode
		want          string
	}{
		{path: "/etc/cron.d/backup", content: job},
		{path: "/etc/cron.d/backup.disabled", content: job},
		{path: "/etc/motd.txt", content: "hello"},
		{path: "/etc/cron.d/backup", content: strings.TrimSpace(job), want: "newline"},
		{path: "/etc/cron.d/backup.cron", content: job, want: "dot"},
		{path: "/etc/cron.d/backup", content: job, mode: 0o664, want: "write"},
		{path: "/etc/cron.daily/backup.sh", content: job, mode: 0o755, want: "dot"},
		{path: "/etc/cron.daily/backup", content: job, mode: 0o644, want: "executable"},
		{path: "/etc/sudoers.d/ann.lee", content: job, want: "dot"},
	} {
		got := f.tx.whyIgnored(drift.Effect{Path: tt.path, Content: []byte(tt.content), Mode: &tt.mode})
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}
