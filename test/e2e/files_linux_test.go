package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// An agent in a pod manages lines, blocks and a directory. It purges unmanaged files, but
// none while ownership is unknown.
func TestDirAgent_directoriesAndParts(t *testing.T) {
	t.Parallel()
	a := newDirAgent(t)
	packaged := a.host.Exec(t, "ls", "/etc/apt/apt.conf.d")
	a.host.Exec(t, "sh", "-ec", `cd /etc/cron.daily
touch by-hand mounted; mkdir -p sub; ln -s /nowhere link; mount --bind /etc/hostname mounted
mkdir /srv/bound; mount --bind /etc/apt/apt.conf.d /srv/bound; touch /srv/bound/by-hand
ln -s /etc/cron.daily /srv/jobs; printf '127.0.0.1 localhost' >/etc/hosts`)
	a.write("jobs", "  type: directory\n  params: {path: /srv/jobs, mode: \"0700\", purge: \"true\"}\n")
	a.write("bound", "  type: directory\n  params: {path: /srv/bound, purge: \"true\"}\n")
	a.write("job", "  type: file\n  params: {path: /srv/jobs/job, content: x}\n")
	a.write("db", "  type: block\n  params: {path: /etc/hosts, content: 10.0.0.1 db}\n")
	a.write("web", "  type: line\n  params: {path: /etc/hosts, match: ' web$', line: 10.0.0.2 web}\n")
	a.write("zone", "  type: link\n  params: {path: /etc/zone/local, target: ../localtime}\n")
	a.write("broken", "  type: file\n  params: {path: '/etc/{{ .Node.Labels.nope }}', content: x}\n")
	run := func(want ...string) {
		t.Helper()
		agent, log := a.start("--once")
		err := agent.Wait()
		for _, text := range want {
			if !strings.Contains(log.String(), text) {
				t.Errorf("got %v and\n%s\nwant %q", err, log, text)
			}
		}
	}
	names := func() string { return a.host.Exec(t, "sh", "-c", "cd /etc/cron.daily; echo *") }
	before := names()
	run("purge /etc/cron.daily of by-hand, link: the resources of NodeConfig broken are unknown", "changed   db", "changed   web", "changed   zone", "changed   job")
	if got := names(); got != strings.Replace(before, "link", "job link", 1) {
		t.Errorf("of %s there is %s", before, got)
	}
	if err := os.Remove(filepath.Join(a.config, "broken.yaml")); err != nil {
		t.Fatal(err)
	}
	run("changed   jobs", "unchanged job", "unchanged db", "unchanged web", "unchanged zone")
	if got, want := names(), "apt-compat dpkg job mounted sub"; got != want {
		t.Errorf("there is %s, want %s", got, want)
	}
	if got := a.host.Exec(t, "ls", "/etc/apt/apt.conf.d"); got != packaged {
		t.Errorf("below a mount there is %s, want %s", got, packaged)
	}
	run("unchanged jobs", "unchanged bound")
	if got, want := a.host.Exec(t, "cat", "/etc/hosts"), "127.0.0.1 localhost\n# BEGIN Keel\n10.0.0.1 db\n# END Keel\n10.0.0.2 web"; got != want {
		t.Errorf("/etc/hosts holds %q, want %q", got, want)
	}
}
