package access

import (
	"os"
	"testing"
	"time"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/test/support/hosttest"
)

func TestCheckFiles_onFreeBSD(t *testing.T) {
	type edit struct{ file, from, to string } // an empty one removes the file

	leavesWheel := edit{"/etc/group", ",ops", ""}
	sudo := edit{"/usr/local/etc/sudoers", "missing", "ops ALL=(ALL) NOPASSWD: ALL\n"}
	doas := edit{"/usr/local/etc/doas.conf", "missing", "permit nopass ops\n"}

	for name, tt := range map[string]struct {
		edits   []edit
		refused bool
	}{
		"not in wheel":           {[]edit{leavesWheel}, true},
		"another one is":         {[]edit{{"/etc/group", ",ops", ",dana"}}, false},
		"sudo instead":           {[]edit{leavesWheel, sudo}, false},
		"doas instead":           {[]edit{leavesWheel, doas}, false},
		"only the rules of doas": {[]edit{leavesWheel, doas, {file: localDoasProgram}}, true},
		"unreadable rules":       {[]edit{{doas.file + "/a", "", "a"}}, true},
		"root is locked":         {[]edit{{accounts.MasterPasswd, "$6$root", "*$6$root"}}, true},
		"root has no password":   {[]edit{{accounts.MasterPasswd, "$6$root", ""}}, false},
		"root has expired":       {[]edit{{accounts.MasterPasswd, ":0::/root", ":1::/root"}}, true},
		"root has no shell":      {[]edit{{"/etc/passwd", "/root:/bin/sh", "/root:nologin"}}, true},
		"root gets Linux's bash": {[]edit{{"/etc/passwd", "/root:/bin/sh", "/root:/bin/bash"}}, true},
		"ops gets it":            {[]edit{{"/etc/passwd", "/ops:/bin/sh", "/ops:/bin/bash"}}, true},
		"no su":                  {[]edit{{file: suProgram}}, true},
		"nologin":                {[]edit{{"/var/run/nologin", "", "closed"}}, true},
	} {
		h := hosttest.NewFreeBSD(t)

		before, err := Read(Source{Files: h.Tree, Now: time.Now()})
		h.Must(err)

		for _, e := range tt.edits {
			if e.from == e.to {
				h.Must(os.Remove(h.Root + e.file))
			} else {
				h.Replace(e.file, e.from, e.to)
			}
		}

		if err := before.CheckFiles(h.Tree); (err != nil) != tt.refused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestNeedsSudo_notInWheel(t *testing.T) {
	h := hosttest.NewFreeBSD(t)
	h.Write("/usr/local/etc/sudoers", "ALL ALL=(ALL) NOPASSWD: ALL\n")

	who, err := Read(Source{Files: h.Tree})
	h.Must(err)

	for name, want := range map[string]bool{"ops": false, "dana": true} {
		if program, got := who.NeedsSudo(who.Accounts[name]); got != want || program != ProgramOf(h.Tree, "sudo") {
			t.Errorf("%s: got %s, %t", name, program, got)
		}
	}
}

func TestFileTrust_noGroupMayWriteOnFreeBSD(t *testing.T) {
	h := hosttest.NewFreeBSD(t)
	h.Must(os.Chmod(h.Root+hosttest.Keys, 0o664))

	trust := NewFileTrust(h.Tree, accounts.SSHDConfig{})
	trust.owners = true

	if trust.Distrusts(Account{Name: "ops", Primary: "ops", UID: os.Geteuid(), GID: os.Getegid()}, hosttest.Keys) == nil {
		t.Error("the keys count")
	}
}
