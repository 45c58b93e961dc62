package accounts_test

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/test/support/hosttest"
)

func TestCheckAccount_onFreeBSD(t *testing.T) {
	for entry, want := range map[string]string{
		"*:1:1::0:0":            "",
		"*$6$a:1:1::0:0":        "",
		"*LOCKED*$6$a:1:1::0:0": "run pw unlock ops",
		"$6$a:1:1::0:7":         "run pw usermod ops -e 0",
		"$6$a:1:1::7:0":         "",
		"*:1:1::7:0":            "lapsed",
	} {
		h := hosttest.NewFreeBSD(t)
		h.Write(accounts.MasterPasswd, "ops:"+entry+"::/:/bin/sh\n")

		passwords, err := accounts.LoadPasswords(h.Tree)
		h.Must(err)

		sshd, err := accounts.LoadSSHDConfig(h.Tree)
		h.Must(err)

		err = sshd.CheckAccount("ops", passwords["ops"], time.Now())
		if passwords["ops"].Lapsed(time.Now()) {
			err = errors.New("lapsed")
		}

		h.ExpectError(err, want)
	}
}

func TestLoadSSHDConfig_onFreeBSD(t *testing.T) {
	const flags = `sshd_flags="-o PermitRootLogin=yes"`

	for _, tt := range []struct {
		file, text     string
		root, password bool
	}{
		{accounts.SSHDConfigFile, "", false, true},
		{accounts.SSHDConfigFile, "PermitRootLogin yes\nPasswordAuthentication no", true, true},
		{accounts.SSHDConfigFile, "KbdInteractiveAuthentication no", false, false},
		{accounts.SSHDConfigFile, "ChallengeResponseAuthentication no", false, false},
		{accounts.SSHDConfigFile, "UsePAM no", false, false},
		{"/etc/rc.conf", flags, true, true},
		{"/etc/rc.conf.d/sshd", flags, true, true},
		{"/etc/rc.conf.d/sshd/flags", flags, true, true},
	} {
		h := hosttest.NewFreeBSD(t)
		h.Write(tt.file, tt.text)
		h.Must(os.MkdirAll(h.Root+"/usr/local/etc/rc.conf.d/sshd", 0o755))

		sshd, err := accounts.LoadSSHDConfig(h.Tree)
		h.Must(err)

		if (sshd.CheckLogin("root", 0, nil) == nil) != tt.root || sshd.AcceptsPassword("ops", 1) != tt.password || sshd.RejectsLocked() {
			t.Errorf("want %+v", tt)
		}
	}
}

func TestLoadDoas(t *testing.T) {
	for text, want := range map[string]string{
		"permit :wheel # all\n":                      "true true",
		"permit setenv { A=b } nopass ops as root\n": "true false",
		"permit dana\n":                              "false false",
		"permit ops as www\n":                        "false false",
		"permit ops cmd reboot\n":                    "false false",
		"permit :wheel\ndeny ops\n":                  "false true",
		"permit ops\npermit nopasswd dana\n":         "false false",
		"permit ops":                                 "false false",
	} {
		rules, err := accounts.LoadDoas(files{"/doas.conf": text}, "/doas.conf")

		if got := fmt.Sprint(rules.Allows("ops", []string{"wheel"}, "")); got != want || err != nil {
			t.Errorf("%q: got %s, %v", text, got, err)
		}
	}

	if _, err := accounts.LoadDoas(hosttest.New(t).Tree, "/etc"); err == nil {
		t.Error("an unreadable file is empty")
	}
}
