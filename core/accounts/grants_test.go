package accounts

import (
	"strings"
	"testing"
)

func TestGrants(t *testing.T) {
	key := "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI" + strings.Repeat("A", 43)

	for _, tt := range []struct {
		file    string
		current string
		next    string
		want    bool
	}{
		{"/srv/keys", "", key, true},
		{"/srv/keys", "restrict " + key, key, true},
		{"/srv/keys", key + "\nother", key, false},
		{"/srv/keys", "", "# " + key, false},
		{"/root/.ssh/authorized_keys2", "", "unknown", true},
		{"/etc/sudoers.d/ann", "", "ann ALL=ALL", true},
		{"/etc/sudoers", "", "#1000 ALL=ALL", true},
		{"/etc/sudoers", "ann ALL=ALL", "# nobody\n\n", false},
		{"/etc/group", "sudo:x:27:", "sudo:x:27:ann", true},
		{"/srv/.htpasswd", "", "ann:hash", true},
		{"/etc/ssh/sshd_config", "PermitRootLogin no", "permitrootlogin yes", true},
		{"/etc/ssh/sshd_config", "PermitRootLogin yes", "PermitRootLogin no\nPort 22", false},
		{"/etc/motd", "", "AllowUsers ann", false},
		{"/etc/sudoers", "", "#includedir /srv", true},
		{"/etc/ssh/sshd_config.d/a.conf", "", "AllowUsers ann", true},
		{"/etc/ssh/sshd_config.d/a.conf", "", "AllowGroups web", true},
		{"/etc/ssh/sshd_config.d/a.conf", "", "TrustedUserCAKeys /ca", true},
		{"/etc/ssh/sshd_config.d/a.conf", "", "PasswordAuthentication=yes", true},
		{"/etc/ssh/sshd_config.d/a.conf", "", "PermitEmptyPasswords \"yes\"", true},
		{"/etc/ssh/sshd_config.d/a.conf", "", "PermitRootLogin prohibit-password", true},
		{"/etc/ssh/sshd_config.d/a.conf", "", "PermitRootLogin without-password", true},
		{"/etc/ssh/sshd_config.d/a.conf", "", "PermitRootLogin forced-commands-only", true},
		{"/etc/ssh/sshd_config.d/a.conf", "DenyGroups web", "", true},
		{"/etc/ssh/sshd_config.d/a.conf", "revokedkeys /revoked", "", true},
		{"/etc/ssh/sshd_config.d/a.conf", "DenyUsers ann", "#DenyUsers ann", true},
		{"/etc/ssh/sshd_config.d/a.conf", "DenyUsers ann", "DenyUsers anna", true},
		{"/etc/ssh/sshd_config.d/a.conf", "DenyUsers ann bob", "DenyUsers ann", true},
		{"/etc/ssh/sshd_config.d/a.conf", "DenyUsers ann", " DenyUsers ann bob", false},
	} {
		if got := Grants(tt.file, tt.current, tt.next); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}

func TestIsAccessFile(t *testing.T) {
	for want, names := range map[bool]string{
		true: `/root/.ssh/authorized_keys /etc/ssh/authorized_keys.d/ann /etc/ssh/auth_principals/root
			/root/.ssh/authorized_principals /usr/local/etc/doas.conf /etc/doas.d/a /etc/polkit-1/rules.d/a
			/etc/passwd /etc/master.passwd /etc/shadow /etc/gshadow /etc/hosts.equiv /etc/shosts.equiv
			/root/.rhosts /root/.shosts /root/.k5login`,
		false: "/etc/hosts /etc/groups /root/.ssh/known_hosts",
	} {
		for name := range strings.FieldsSeq(names) {
			if IsAccessFile(name) != want {
				t.Errorf("%s: want %t", name, want)
			}
		}
	}
}
