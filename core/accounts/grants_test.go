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
	} {
		if got := Grants(tt.file, tt.current, tt.next); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}
