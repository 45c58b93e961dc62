package access

import (
	"maps"
	"testing"

	"github.com/tlspu/keel/test/appliancetest"
)

// TestCheckChange takes root's keys away on hosts where ops may or may not be a way in.
func TestCheckChange(t *testing.T) {
	type tree = appliancetest.Tree

	const (
		key    = "ssh-ed25519 AAAA"
		config = "etc/ssh/sshd_config"
	)

	tests := []struct {
		name    string
		files   tree
		opsKey  string
		refused bool
	}{
		{"ops has sudo", nil, key, false},
		{"through an alias", tree{"etc/sudoers": "User_Alias A = eve, ops\nA ALL = (root) NOPASSWD:ALL\n"}, key, false},
		{"ops has a password", tree{"etc/shadow": "ops:$y$x:1:0:9:7:::\n", "etc/sudoers": "ops ALL=(ALL) ALL"}, "", false},
		{"root could not log in before", tree{config: "PermitRootLogin no\n"}, "", false},
		{"ops has no key", nil, "", true},
		{"the key has a command", nil, `command="/bin/true" ` + key, true},
		{"the key has expired", nil, `expiry-time="20200101" ` + key, true},
		{"sudo asks for a password that ops lacks", tree{"etc/sudoers": "%sudo ALL=(ALL:ALL) ALL\n"}, key, true},
		{"sudo allows one command", tree{"etc/sudoers": "%sudo ALL=(ALL) NOPASSWD: /bin/ls\n"}, key, true},
		{"sshd does not admit ops", tree{config: "UsePAM yes\nAllowUsers root\n"}, key, true},
		{"nor do its arguments", tree{"etc/default/ssh": `SSHD_OPTS="-o 'DenyUsers ops'"`}, key, true},
		{
			"nor does a drop-in",
			tree{"etc/systemd/system/ssh.service.d/a.conf": "ExecStart=\nExecStart=/usr/sbin/sshd -D -oDenyUsers=ops\n"},
			key, true,
		},
		{"ops is locked, without PAM", tree{config: "UsePAM no\n"}, key, true},
		{"the account has expired", tree{"etc/shadow": "ops:*:1:0:9:7::2:\n"}, key, true},
		{
			"root may log in from some addresses",
			tree{config: "PermitRootLogin no\nMatch Address 10.*\nPermitRootLogin yes\n"},
			"", true,
		},
	}
	for _, tt := range tests {
		files := tree{
			"etc/passwd":  "root:x:0:0::/root:/bin/sh\nops:x:1000:1000::/home/ops:/bin/sh\n",
			"etc/group":   "sudo:x:27:ops\n",
			"etc/shadow":  "root:*:1:0:9:7:::\nops:!:1:0:9:7:::\n",
			"etc/sudoers": "%sudo\tALL=(ALL:ALL) NOPASSWD: ALL\n",
			config:        "UsePAM yes\n",
		}
		maps.Copy(files, tt.files)

		host, err := Read(appliancetest.HostAt(t, files.Write(t), nil), map[string][]string{"root": {key}, "ops": {tt.opsKey}})
		if err != nil {
			t.Fatal(err)
		}

		root := host.Accounts["root"]
		root.Keys = nil

		if err := host.CheckChange(root); (err != nil) != tt.refused {
			t.Errorf("%s: got %v", tt.name, err)
		}
	}
}
