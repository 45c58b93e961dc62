package freebsd

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/golden"
)

// A listed runner records each command line once, in the order of first use.
type listed struct {
	*fakeHost
	lines []string
	known map[string]bool
}

func (l *listed) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	argv := slices.Clone(c.Argv)
	for i, word := range argv {
		switch before := argv[max(i-1, 0)]; {
		case strings.Contains(word, "\n"):
			argv[i] = "SCRIPT"
		case before == "-TERM" || before == "-KILL" && word != "-j" || before == "-j" && argv[0] == pkillPath:
			argv[i] = "N"
		case strings.Contains(word, stagedPrefix):
			argv[i] = "STAGED"
		case strings.Contains(before, "@") && argv[1] == "rename":
			argv[i] = before + ":RANDOM"
		case strings.HasSuffix(before, "/last"):
			argv[i] = "START"
			argv[i+1] = "KEEL"
		}
	}
	line := strings.ReplaceAll(command.Cmd{Argv: argv}.String(), l.own+"/runs", "/var/db/keel/run")
	line = strings.NewReplacer(strings.Join(l.options().Enter, " "), "keel jail-agent enter", l.own, "/var/db/keel/freebsd").Replace(line)
	if !l.known[line] {
		l.known[line] = true
		l.lines = append(l.lines, line)
	}
	return l.fakeHost.Run(ctx, c)
}

// TestDriver_commands shows every command line that the driver uses, for review against
// the manual pages of FreeBSD.
func TestDriver_commands(t *testing.T) {
	h := newFakeHost(t)
	l := &listed{fakeHost: h, known: map[string]bool{}}
	o := h.options()
	o.Run = l
	d, sleep := New(o), []string{"/bin/sleep", "1000"}
	section := func(title string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", title, err)
		}
		l.lines = append(l.lines, "# "+title)
	}
	section("a pass that changes nothing", nil)
	_, err := d.Jails.List(t.Context())
	if err == nil {
		_, err = d.Jails.Limits(t.Context())
	}
	if err == nil {
		_, err = d.Datasets.List(t.Context())
	}
	if err == nil {
		_, err = d.Mounts.List(t.Context())
	}
	if err == nil {
		_, err = d.Network.List(t.Context())
	}
	section("a new jail", err)
	section("start again, and stop", up(t.Context(), d, sleep))
	err = d.Jails.Start(t.Context(), "keel-web", driver.Command{Argv: []string{"/bin/sleep", "1000"}, User: "80"})
	if err == nil {
		err = d.Jails.Stop(t.Context(), "keel-web")
	}
	if err == nil {
		err = d.Datasets.SetQuota(t.Context(), webVolume, 2<<30)
	}
	section("a volume with content, and a published port", err)
	err = errors.Join(
		d.Datasets.Create(t.Context(), webVolume+"2", 1<<30, func(string) error { return nil }),
		d.Network.Publish(t.Context(), driver.Link{Name: "kl1"}, []apijail.Port{{ContainerPort: 80, HostPort: 80}}),
		d.Datasets.CanDestroy(t.Context(), webVolume))
	section("delete", err)
	if err := errors.Join(down(t.Context(), d, nil), d.Network.Prune(t.Context())); err != nil {
		t.Fatal(err)
	}
	const file = "testdata/commands.txt"
	got := strings.Join(l.lines, "\n") + "\n"
	golden.Check(t, file, got)
}

func TestAttach_passesOnALowMTU(t *testing.T) {
	h := newFakeHost(t)
	h.mtu = 1460

	l := &listed{fakeHost: h, known: map[string]bool{}}
	o := h.options()
	o.Run = l

	if err := up(t.Context(), New(o), []string{"/bin/sleep", "1000"}); err != nil {
		t.Fatal(err)
	}

	if want := "/sbin/route -j keel-web add default 10.0.60.1 -mtu 1460"; !l.known[want] {
		t.Errorf("%s is missing in\n%s", want, strings.Join(l.lines, "\n"))
	}
}
