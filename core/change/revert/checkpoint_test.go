package revert

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/hosttest"
)

func (f *fixture) checkpoint() *Checkpoint {
	consulted := host.NewDraft(&f.Tree.View)

	who, err := access.Read(access.Source{Files: consulted})
	f.Must(err)

	return NewCheckpoint(f.T.Context(), f.Tree, who.Administrators(), consulted)
}

func TestCheckpoint_restoresOnlyTheAccessOfAdministrators(t *testing.T) {
	const (
		dropIn    = "/etc/ssh/sshd_config.d/new.conf"
		otherKeys = "/home/dana/.ssh/authorized_keys"
	)

	f := newFixture(t)
	c := f.checkpoint()

	f.Must(os.RemoveAll(f.Root + "/home/ops"))
	f.Write(dropIn, "Include /srv/sshd.conf")
	f.Write("/srv/sshd.conf", "DenyUsers ops")
	f.Write(otherKeys, "")
	f.Write("/etc/group", "sudo:x:27:\nops:x:1000:\n")

	for _, change := range c.Unrecorded(f.Tree, nil, time.Now()) {
		f.Must(f.Record(t.Context(), change))
	}

	f.Must(f.revert(Options{Mode: Rollback}))

	f.Expect(hosttest.Keys, hosttest.Key(1))
	f.Expect(dropIn, "missing")
	f.Expect("/etc/sudoers.d/admins", "%sudo ALL=(ALL) NOPASSWD: ALL\n")
	f.Expect("/srv/sshd.conf", "DenyUsers ops")
	f.Expect(otherKeys, "")
	f.Expect("/etc/group", "sudo:x:27:\nops:x:1000:\n") // only the tool may write it

	if f.Ran() != "usermod -G sudo -- ops" {
		t.Errorf("ran %q", f.Ran())
	}
}

func TestCheckpoint_leavesOutWhatIsRecorded(t *testing.T) {
	f := newFixture(t)
	c := f.checkpoint()
	f.Must(f.Put(f, hosttest.Keys, hosttest.Key(3)))

	records, err := f.log.Records()
	f.Must(err)

	for keys, want := range map[string]int{hosttest.Key(3): 0, "by a script": 1} {
		f.Write(hosttest.Keys, keys)

		if got := c.Unrecorded(f.Tree, records, time.Now()); len(got) != want {
			t.Errorf("%s: got %d changes", keys, len(got))
		}
	}
}

func TestCheckpoint_bringsTheServersBack(t *testing.T) {
	c := Checkpoint{Active: []string{"ssh.service", "ssh.socket"}, Enabled: []string{"ssh.socket"}}

	var verbs []string
	for _, change := range c.ServerCommands(&hosttest.New(t).Tree.View) {
		verbs = append(verbs, change.Command[1])
	}

	if got := fmt.Sprint(verbs); got != "[try-restart enable unmask]" {
		t.Errorf("got %s", got)
	}
}

func TestCheckpoint_coversEachAdministratorAndNoNeighbour(t *testing.T) {
	f := newFixture(t)
	f.Replace("/etc/group", "27:ops", "27:ops,dana")
	f.Write("/etc/passwd", f.Read("/etc/passwd")+"ops2:x:1002:1002::/home/ops2:/bin/sh\n")
	f.Write("/home/ops2/.ssh/authorized_keys", hosttest.Key(3))
	c := f.checkpoint()

	for name, want := range map[string]bool{
		hosttest.Keys:                     true,
		"/home/dana/.ssh/authorized_keys": true,
		"/home/ops2/.ssh/authorized_keys": false,
		"/etc/sudoers":                    true,
		"/etc/ssh/sshd_config":            true,
		"/etc/shadow":                     false,
	} {
		if got := slices.ContainsFunc(c.Files, func(file FileCopy) bool { return string(file.State.Path) == name }); got != want {
			t.Errorf("%s is copied: %t", name, got)
		}
	}
}

func TestCheckpoint_onFreeBSD(t *testing.T) {
	const rules = "/usr/local/etc/doas.conf"

	h := hosttest.NewFreeBSD(t)
	h.Write(rules, "permit ops\n")

	consulted := host.NewDraft(&h.Tree.View)
	who, err := access.Read(access.Source{Files: consulted})
	h.Must(err)

	c := NewCheckpoint(t.Context(), h.Tree, who.Administrators(), consulted)
	c.Active = []string{"sshd.service"}

	h.Write(rules, "")
	h.Replace("/etc/group", ",ops", "")
	h.Replace("/etc/master.passwd", "$6$root", "*")

	f := &fixture{Fake: h.Fake, log: h.Tree.UndoLog(logDir)}
	for _, change := range append(c.Unrecorded(h.Tree, nil, time.Now()), c.ServerCommands(&h.Tree.View)...) {
		h.Must(f.Record(t.Context(), change))
	}

	h.Must(f.revert(Options{Mode: Rollback}))
	h.Expect(rules, "permit ops\n")

	if got := h.Ran(); got != `pw usermod -n root -L "" -p 0 -e 0 -H 0; pw groupmod -n wheel -m ops; service sshd onereload` {
		t.Errorf("ran %s", got)
	}
}
