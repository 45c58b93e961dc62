package regression

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestBaseline_Compare(t *testing.T) {
	rejects := &command.ExitError{Code: 1, Stderr: "hunter2"}
	hangs := fmt.Errorf("run test: %w", context.DeadlineExceeded)

	for _, tt := range []struct {
		name          string
		before, after error
		timedOut      error
		sensitive     bool
		want          string
	}{
		{name: "still passes"},
		{name: "begins to fail", after: rejects, want: "rejected: hunter2 (test)"},
		{name: "quotes no secret", after: rejects, sensitive: true, want: "redacted"},
		{name: "failed before", before: rejects, after: rejects},
		{name: "was missing", before: fs.ErrNotExist, after: rejects},
		{name: "hung before", before: hangs, after: rejects},
		{name: "is missing now", after: fs.ErrNotExist},
		{name: "is missing in a shell", after: &command.ExitError{Code: 127}},
		{name: "is not executable", after: &command.ExitError{Code: 126}},
		{name: "begins to hang", after: hangs},
		{name: "must not begin to hang", after: hangs, timedOut: errors.New("no answer"), want: "no answer: " + hangs.Error()},
	} {
		t.Run(tt.name, func(t *testing.T) {
			result := tt.before
			check := Check{
				Run:      func(context.Context) error { return Verdict(result, errors.New("rejected"), "test") },
				Redacted: errors.New("redacted"),
				TimedOut: tt.timedOut,
			}

			b := Baseline{}
			b.Take(t.Context(), check)

			result = tt.after
			b.Take(t.Context(), check) // the first result stays

			got := ""
			if err := b.Compare(t.Context(), check).Err(tt.sensitive); err != nil {
				got = err.Error()
			}

			if got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestVerdict_isTheSameOnEveryRetry(t *testing.T) {
	for stderr, want := range map[string]string{
		`2027/01/05 17:13:51 [emerg] 4132#4132: "gzip" is not allowed`:                      `[emerg] "gzip" is not allowed`,
		"2027-01-05 17:14:06.587 UTC [5305] LOG:  invalid value":                            "LOG:  invalid value",
		"[NOTICE]   (5108) : haproxy version is 3\n[ALERT]    (5108) : config : no backend": "[ALERT] config : no backend",
	} {
		got := Verdict(&command.ExitError{Code: 1, Stderr: stderr}, errors.New("rejected"), "test")
		if got.Error() != "rejected: "+want+" (test)" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestHost_ForFile(t *testing.T) {
	for path, want := range map[string]string{
		"/etc/nginx/conf.d/a.conf":             "nginx.service",
		"/usr/local/etc/nginx/nginx.conf":      "nginx.service",
		"/etc/postgresql/17/main/pg_hba.conf":  "postgresql@17-main.service",
		"/etc/postgresql/9.6/a-b/conf.d/a":     "postgresql@9.6-a-b.service",
		"/etc/nftables.d/web.nft":              "nftables.service",
		"/etc/systemd/system/a@b.service.d/c":  "a@b.service",
		"/etc/systemd/system/a.timer":          "none",
		"/etc/fstab":                           "",
		"/etc/fstab.old":                       "none",
		"/etc/postgresql-common/user_clusters": "none",
		"/opt/chroot/etc/nginx/nginx.conf":     "none",
	} {
		check, found := Host{}.ForFile(path)
		if !found {
			check.Unit = "none"
		}

		if again, _ := (Host{}).ForFile(check.Name); check.Unit != want || again.Name != check.Name {
			t.Errorf("%s: got the unit %q, want %q; the name %q gives %q", path, check.Unit, want, check.Name, again.Name)
		}
	}
}

func TestHost_ForUnit(t *testing.T) {
	for unit, want := range map[string]bool{"nginx": true, "apache2.service": true, "nginx.socket": false, "apt": false, "app": false} {
		if _, found := (Host{}).ForUnit(unit); found != want {
			t.Errorf("%s: found = %t", unit, found)
		}
	}
}

func TestHost_testsNginxUnderRC(t *testing.T) {
	for status, wantTest := range map[error]bool{nil: true, &command.ExitError{Code: 1}: false} {
		run := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
			if c.Argv[0] == "service" {
				return nil, status
			}

			return nil, &command.ExitError{Code: 1}
		})

		check, _ := Host{Run: run, UsesRC: true}.ForUnit("nginx")

		if err := check.Run(t.Context()); errors.Is(err, ErrNoVerdict) == wantTest || err == nil || check.Name != "/usr/local/etc/nginx/" {
			t.Errorf("with the status %v, %s returns %v", status, check.Name, err)
		}
	}
}

func TestHost_testsAStoppedNginxUnderRCIfItIsEnabled(t *testing.T) {
	for enabled, wantTest := range map[error]bool{nil: true, &command.ExitError{Code: 1}: false} {
		run := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
			switch strings.Join(c.Argv, " ") {
			case "service nginx onestatus":
				return []byte("nginx is not running.\n"), &command.ExitError{Code: 1}
			case "service nginx enabled":
				return nil, enabled
			default:
				return nil, &command.ExitError{Code: 1}
			}
		})

		check, _ := Host{Run: run, UsesRC: true}.ForUnit("nginx")

		if err := check.Run(t.Context()); errors.Is(err, ErrNoVerdict) == wantTest || err == nil {
			t.Errorf("if service nginx enabled returns %v, the check returns %v", enabled, err)
		}
	}
}

func TestHost_repeatsAFailedTestOnce(t *testing.T) {
	results := []error{&command.ExitError{Code: 1}, nil}
	run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) {
		defer func() { results = results[1:] }()
		return nil, results[0]
	})

	check, _ := Host{Run: run}.ForFile("/etc/apt/sources.list")
	if err := check.Run(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestRequiredEntries(t *testing.T) {
	entries := requiredEntries(`# /dev/comment /a ext4
/dev/root / ext4 defaults
/dev/sda2 /a ext4
LABEL=my\040disk /b ext4 noatime 0 2
UUID="1-2" /c vfat defaults
/srv/disk.img /d ext4 loop
/dev/sdb1 /e ext4 defaults,nofail
/dev/sdb2 /f ext4 noauto
/dev/sdb3 /g ext4 _netdev
/dev/sdb4 /h ext4 x-systemd.automount
/dev/sdb5 none swap sw
/dev/shm/a /i none bind
/mnt/a:/mnt/b /j fuse.mergerfs defaults
files:/export /k nfs defaults
tmpfs /l tmpfs defaults

`)

	var got []string
	for _, e := range entries {
		got = append(got, e.source)
	}

	if want := []string{"/dev/root", "/dev/sda2", "LABEL=my disk", "UUID=1-2", "/srv/disk.img", "tmpfs"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPending_storedFormat(t *testing.T) {
	p := Pending{Document: "web", Changes: []int{7, 8}, Checks: []string{"/etc/nginx/", "sshd -t"}, Units: []string{"nginx.service"}}
	p.Backends = map[string]Backends{"/etc/nginx/#backends": {"127.0.0.1:3000": 2}}
	p.Caller = session.Caller{User: "ann", Client: netip.MustParseAddrPort("192.0.2.7:50000"), Server: netip.MustParseAddrPort("192.0.2.1:22")}

	statetest.Check(t, "node-agent", fileOf(p.Document), format(), p)
}

func TestStore(t *testing.T) {
	h := hosttest.New(t)
	name := "orphan/" + strings.Repeat("x", 253)

	h.Must(Open(h.Tree).Save(t.Context(), Pending{Document: name, Changes: []int{1}}))

	if s := Open(h.Tree); !s.Had(name) || s.Had("other") {
		t.Error("the record is not found, or found for another document")
	}

	h.Write(fileOf(name), "{")

	if p, err := Open(h.Tree).Load(name); err != nil || p.Changes != nil {
		t.Errorf("a corrupt record gives %+v, %v", p, err)
	}

	statetest.PutNewer(t, h.Root+fileOf(name))

	_, err := Open(h.Tree).Load(name)
	statetest.ExpectNewer(t, err)
	statetest.ExpectNewer(t, Open(h.Tree).Remove(name))
}

func TestHost_findsAMissingDevice(t *testing.T) {
	h := hosttest.New(t)
	h.Write("/etc/fstab", "/dev/sdx1 /data ext4 defaults 0 2\n")

	run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) { return nil, &command.ExitError{Code: 1} })
	check, _ := Host{Run: run, Files: &h.Tree.View}.ForFile("/etc/fstab")

	h.ExpectError(check.Run(t.Context()), "/dev/sdx1 does not exist")
}

func TestHost_AllForFile(t *testing.T) {
	for path, want := range map[string][]string{
		"/etc/apt/sources.list":             {"/etc/apt/sources.list", "/etc/apt/"},
		"/etc/apt/sources.list.d/a.sources": {"/etc/apt/sources.list.d/a.sources", "/etc/apt/"},
		"/etc/apt/sources.list.d/a.bak":     {"/etc/apt/"},
		"/var/www/html/index.html":          {"/var/www"},
	} {
		var got []string
		for _, check := range (Host{}).AllForFile(path) {
			got = append(got, check.Name)
		}

		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func TestHost_readsTheRootsAsTheWebServer(t *testing.T) {
	var got []string

	run := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
		switch {
		case c.Argv[0] == "systemctl":
			return []byte("Id=-.slice\n\nId=nginx.service\nActiveState=active\n"), nil
		case c.Argv[2] == printNginx:
			return []byte("user www web;\nserver { root /srv/b; } # root /srv/old;\nserver { root '/srv/a'; root /srv/$host; root /srv/b; }"), nil
		default:
			got = c.Argv[4:]
			return nil, &command.ExitError{Code: 1}
		}
	})

	check, _ := Host{Run: run}.ForFile("/srv/a")

	if err := check.Run(t.Context()); err == nil || errors.Is(err, ErrNoVerdict) || !slices.Equal(got, []string{"www", "web", "/srv/a", "/srv/b"}) {
		t.Errorf("got %v for %q", err, got)
	}
}
