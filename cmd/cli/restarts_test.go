package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/test/support/statetest"
)

const restartsDir = "root/var/lib/keel/restart/"

// Pending restarts are listed, and dropped by name.
func TestRestarts(t *testing.T) {
	const (
		sshd = `{"formatVersion":1,"phase":"restarting","units":{"ssh.service":"1","a.service":""},"order":["ssh.service"]}`
		web  = `{"formatVersion":1,"phase":"ensuring","units":{},"reload":true}`
	)
	for _, tt := range []struct {
		name, args   string
		records      map[string]string
		code         int
		stdout, errs string
		left         []string
	}{
		{name: "no directory", args: "node restarts", stdout: "no restart is pending\n"},
		{
			name: "listed", args: "node restarts", records: map[string]string{"sshd.json": sshd, "web.json": web, ".x": "temporary"},
			stdout: "NAME  PHASE       UNITS                   RECORD\n" +
				"sshd  restarting  ssh.service, a.service  /var/lib/keel/restart/sshd.json\n" +
				"web   ensuring    daemon-reload           /var/lib/keel/restart/web.json\n",
			left: []string{".x", "sshd.json", "web.json"},
		},
		{
			name: "broken", args: "node restarts", records: map[string]string{"sshd.json": `{"formatVersion":1,"phase":"restarting"}`}, code: 2,
			stdout: "NAME  PHASE   UNITS   RECORD\nsshd  broken  (none)  /var/lib/keel/restart/sshd.json\n",
			errs:   "phase restarting without units", left: []string{"sshd.json"},
		},
		{
			name: "json", args: "node restarts -o json", records: map[string]string{"web.json": web, "x.json": ""}, code: 2,
			stdout: `"phase": "broken"`, errs: "x.json is corrupt", left: []string{"web.json", "x.json"},
		},
		{name: "json of none", args: "node restarts -o json", stdout: "{\n  \"restarts\": []\n}\n"},
		{
			name: "drop", args: "node restarts drop sshd x sshd", records: map[string]string{"sshd.json": sshd, "web.json": web, "x.json": "{"},
			stdout: "dropped   sshd: restarting ssh.service, a.service\ndropped   x: broken record /var/lib/keel/restart/x.json\n",
			left:   []string{"web.json"},
		},
		{
			name: "unknown", args: "node restarts drop web sshf", records: map[string]string{"sshd.json": sshd, "web.json": web}, code: 16,
			errs: `no restart of "sshf" is pending: did you mean sshd?`, left: []string{"sshd.json", "web.json"},
		},
		{name: "nothing there", args: "node restarts drop sshd", code: 16, errs: `no restart of "sshd" is pending: keel node restarts lists all of them`},
		{
			name: "slash", args: "node restarts drop restart/sshd", records: map[string]string{"sshd.json": sshd}, code: 1,
			errs: `name "restart/sshd": must not contain a slash`, left: []string{"sshd.json"},
		},
		{
			name: "newer", args: "node restarts -o json", records: map[string]string{"x.json": statetest.Newer}, code: 2,
			stdout: `"phase": "newer"`, errs: "upgrade Keel", left: []string{"x.json"},
		},
		{
			name: "drop a newer one", args: "node restarts drop web x", code: 16, errs: "upgrade Keel",
			records: map[string]string{"web.json": web, "x.json": statetest.Newer}, left: []string{"web.json", "x.json"},
		},
		{name: "no name", args: "node restarts drop", code: 1, errs: "specify at least one name"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			f.write("root/etc/hosts", "")
			for name, text := range tt.records {
				f.write(restartsDir+name, text)
			}
			code, out, errs := f.runReal(append(strings.Fields(tt.args), "--root", filepath.Join(f.dir, "root"))...)
			same := out == tt.stdout || strings.HasPrefix(tt.stdout, `"`) && strings.Contains(out, tt.stdout)
			if code != tt.code || !same || !strings.Contains(errs, tt.errs) || tt.errs == "" && errs != "" {
				t.Errorf("exit %d, want %d; output:\n%s\nwant:\n%s\nerr %q, want %q", code, tt.code, out, tt.stdout, errs, tt.errs)
			}
			var left []string
			files, err := os.ReadDir(filepath.Join(f.dir, restartsDir))
			if err != nil && !os.IsNotExist(err) {
				t.Fatal(err)
			}
			for _, file := range files {
				left = append(left, file.Name())
			}
			if diff := cmp.Diff(tt.left, left); diff != "" {
				t.Errorf("records (-want +got):\n%s", diff)
			}
		})
	}
}

// An unreadable directory is an error, not an empty list.
func TestRestarts_unreadable(t *testing.T) {
	f := newFixture(t)
	f.write("root/var/lib/keel/restart", "a file")
	code, out, errs := f.runReal("node", "restarts", "--root", filepath.Join(f.dir, "root"))
	if code != 2 || out != "" || !strings.Contains(errs, "/var/lib/keel/restart") {
		t.Errorf("exit %d, output %q, err %q", code, out, errs)
	}
}
