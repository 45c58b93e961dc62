package access

import (
	"strings"
	"testing"
)

// TestCheckChange takes root's keys away on hosts where ops may or may not be a way in.
func TestCheckChange(t *testing.T) {
	const rule = "ops ALL=(ALL) NOPASSWD: ALL\n"

	tests := []struct {
		name    string
		files   tree
		opsKey  string
		refused bool
	}{
		{"ops has sudo", nil, key, false},
		{"through an alias", tree{"etc/sudoers": "User_Alias A = eve, ops\nA ALL = (root) NOPASSWD:ALL\n"}, key, false},
		{"ops has a password", tree{"etc/shadow": "ops:$y$x:1:0:99999:7:::\n", "etc/sudoers": "ops ALL=(ALL) ALL"}, "", false},
		{"root could not log in before", tree{config: "PermitRootLogin no\n"}, "", false},
		{"the key is only for this machine", nil, `from="127.0.0.1,::1" ` + key, true},
		{"the key is for a network", nil, `from="10.0.0.0/8" ` + key, false},
		{"the key expires later", nil, `expiry-time="20990101" ` + key, false},
		{"the key is truncated", nil, key[:40], true},
		{"the key is commented out", nil, "# " + key, true},
		{"the key has an unknown option", nil, "no-such-option " + key, true},
		{"ops has no shell", tree{"etc/passwd": rootEntry + "ops:x:1000:1000::/home/ops:/sbin/nologin\n"}, key, true},
		{"ops is not in the group", tree{"etc/group": "sudo:x:27:eve\n"}, key, true},
		{"it is its primary group", tree{"etc/group": "sudo:x:1000:\n"}, key, false},
		{
			"sshd accepts no passwords",
			tree{"etc/shadow": "ops:$y$x:1:0:99999:7:::\n", config: "PasswordAuthentication no\nKbdInteractiveAuthentication no\n"},
			"", true,
		},
		{"ops has no key", nil, "", true},
		{"the key has a command", nil, `command="/bin/true" ` + key, true},
		{"the key has expired", nil, `expiry-time="20200101" ` + key, true},
		{"the key expires today", nil, `expiry-time="20261201" ` + key, true},
		{"its expiry is in capitals", nil, `EXPIRY-TIME="20200101" ` + key, true},
		{"its command is a later option", nil, `restrict,COMMAND="/bin/true" ` + key, true},
		{"the key is only for localhost", nil, `FROM="localhost" ` + key, true},
		{"the second key opens a shell", nil, `command="/bin/true" ` + key + "\n" + key, false},
		{"a broken UID is not root's", tree{"etc/passwd": rootEntry + "ops:x::1000::/home/ops:/bin/sh\n", "etc/sudoers": ""}, key, true},
		{"sshd denies its primary group", tree{config: "UsePAM yes\nDenyGroups ops\n"}, key, true},
		{"its group gets no session", tree{config: "UsePAM yes\nMatch Group sudo\nMaxSessions 0\n"}, key, true},
		{"its group's keys are revoked", tree{config: "UsePAM yes\nMatch Group sudo\nRevokedKeys /" + opsKeys}, key, true},
		{"ops may have no shell", tree{config: "UsePAM yes\nMatch User ops\nForceCommand /bin/menu\n"}, key, true},
		{"sudo asks for a password that ops lacks", tree{"etc/sudoers": "%sudo ALL=(ALL:ALL) ALL\n"}, key, true},
		{"even if ops is not locked", tree{"etc/shadow": "ops:*:1:0:99999:7:::\n", "etc/sudoers": "ops ALL=(ALL) ALL"}, key, true},
		{"sudo allows one command", tree{"etc/sudoers": "%sudo ALL=(ALL) NOPASSWD: /bin/ls\n"}, key, true},
		{"sshd does not admit ops", tree{config: "UsePAM yes\nAllowUsers root\n"}, key, true},
		{"nor do its arguments", tree{"etc/default/ssh": `SSHD_OPTS="-o 'DenyUsers ops'"`}, key, true},
		{
			"nor does a drop-in",
			tree{"etc/systemd/system/ssh.service.d/a.conf": "ExecStart=\nExecStart=/usr/sbin/sshd -D -oDenyUsers=ops\n"},
			key, true,
		},
		{"ops is locked, without PAM", tree{config: "UsePAM no\n"}, key, true},
		{"the account has expired", tree{"etc/shadow": "ops:*:1:0:99999:7::2:\n"}, key, true},
		{"sudo is for another host", tree{"etc/sudoers": "ops db1=(ALL) NOPASSWD: ALL\n"}, key, true},
		{"sudo is for this host", tree{"etc/sudoers": "Host_Alias H = db1, bl*\nops H=NOPASSWD: ALL\n"}, key, false},
		{"sudo has an exception", tree{"etc/sudoers": "ops ALL=(ALL) NOPASSWD: ALL, !/bin/su\n"}, key, false},
		{"sudoers includes a file", tree{"etc/sudoers": "#include local\n", "etc/local": rule}, key, false},
		{"or a directory", tree{"etc/sudoers": "@includedir /etc/sudoers.d\n", "etc/sudoers.d/a": rule}, key, false},
		{"sudoers does not include it", tree{"etc/sudoers": "", "etc/sudoers.d/a": rule}, key, true},
		{"ops must change a password that it lacks", tree{"etc/shadow": "ops:*:0:0:99999:7:::\n"}, key, true},
		{"its password expired long ago", tree{"etc/shadow": "ops:$y$x:1:0:90:7:30::\n"}, key, true},
		{"ops needs a second factor", tree{config: "UsePAM yes\nAuthenticationMethods publickey,password\n"}, key, true},
		{"ops has only SFTP", tree{config: "UsePAM yes\nMatch Group sudo\nForceCommand internal-sftp\n"}, key, true},
		{"another group has only SFTP", tree{config: "UsePAM yes\nMatch Group web\nForceCommand internal-sftp\n"}, key, false},
		{"every login runs a wrapper", tree{config: "UsePAM yes\nForceCommand /usr/sbin/login_duo\n"}, "", true},
		{"ops has the same home", tree{"etc/passwd": "root:x:0:0::/root:/bin/sh\nops:x:0:0::/root:/bin/sh\n"}, key, true},
		{
			"root may log in from some addresses",
			tree{config: "PermitRootLogin no\nMatch Address 10.*\nPermitRootLogin yes\n"},
			"", true,
		},
	}
	for _, tt := range tests {
		host := newMachine(tree{opsKeys: tt.opsKey}, tt.files).read(t)

		root := host.Accounts["root"]
		root.Keys = nil

		if err := host.CheckChange(root); (err != nil) != tt.refused {
			t.Errorf("%s: got %v", tt.name, err)
		}
	}
}

// TestCheckChange_groups changes the groups of the only administrator.
func TestCheckChange_groups(t *testing.T) {
	tests := []struct {
		config  string
		groups  []string
		keys    []string
		refused bool
	}{
		{"Match Group web\nForceCommand internal-sftp", []string{"sudo", "adm"}, []string{key}, false},
		{"Match Group web\nForceCommand internal-sftp", []string{"sudo", "web"}, []string{key}, true},
		{"Match Group web\nChrootDirectory /srv", []string{"sudo", "web"}, []string{key}, true},
		{"Match Group web\nPubkeyAuthentication no", []string{"sudo", "web"}, []string{key}, true},
		{"Match Group web\nAuthorizedKeysFile /etc/keys/%u", []string{"sudo", "web"}, []string{key}, true},
		{"PubkeyAuthentication no\nMatch Address 10.*\nPubkeyAuthentication yes", nil, nil, true},
		{"AuthorizedKeysCommand /usr/bin/keys", nil, nil, true},
	}
	for _, tt := range tests {
		host := newMachine(tree{
			"etc/passwd": "ops:x:1000:1000::/home/ops:/bin/sh\n",
			"etc/shadow": "ops:*:1:0:99999:7:::\n",
			config:       tt.config,
			opsKeys:      strings.Join(tt.keys, "\n"),
		}).read(t)

		ops := host.Accounts["ops"]
		ops.Groups = tt.groups

		if err := host.CheckChange(ops); (err != nil) != tt.refused {
			t.Errorf("%q, groups %v: got %v", tt.config, tt.groups, err)
		}
	}
}

func TestCheckChange_lastUser(t *testing.T) {
	for sshd, refused := range map[string]bool{"": true, "AuthorizedKeysCommand /usr/bin/keys": false} {
		host := newMachine(tree{rootKeys: "", "etc/sudoers": "", config: "UsePAM yes\n" + sshd}).read(t)

		ops := host.Accounts["ops"]
		ops.Keys = nil

		if err := host.CheckChange(ops); (err != nil) != refused {
			t.Errorf("with %q: got %v", sshd, err)
		}
	}
}

func TestCheckChange_sharedKeys(t *testing.T) {
	host := newMachine(tree{"etc/passwd": rootEntry + "sync:x:0:0::/root:/sbin/nologin\n"}).read(t)

	other := host.Accounts["sync"]
	other.Keys = nil

	if err := host.CheckChange(other); err == nil || !strings.Contains(err.Error(), "shares its keys") {
		t.Errorf("got %v", err)
	}
	if len(host.Accounts["root"].Keys) == 0 {
		t.Error("the check has changed the host")
	}
}

func TestCheckTransition(t *testing.T) {
	hosts := map[Level]LoginPolicy{
		Admin: newMachine().read(t),
		Login: newMachine(tree{rootKeys: "", "etc/sudoers": ""}).read(t),
		None:  newMachine(tree{rootKeys: "", opsKeys: ""}).read(t),
	}

	for from, before := range hosts {
		for to, after := range hosts {
			if err := before.CheckTransition(after); (err != nil) != (from == Admin && to < from) {
				t.Errorf("from level %d to %d: got %v", from, to, err)
			}
		}
	}
}
