package system

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestReadUsers(t *testing.T) {
	const passwd = "root:x:0:0:root:/root:/bin/bash\ndaemon:x:1:1::/usr/sbin:/usr/sbin/nologin\nmalformed:x:7\nodd:x:x:0::/:/bin/sh\nadmin:x:1000:1000::/home/admin:\n"
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB a@b"
	var manyUsers strings.Builder
	for i := range maxUsers + 1 {
		fmt.Fprintf(&manyUsers, "u%d:x:%d:1::/:/bin/sh\n", i, i)
	}
	appliancetest.RunReaderCases(t, ReadUsers, []appliancetest.ReaderCase{
		{"keys, shells and groups", appliancetest.Tree{
			"etc/passwd": passwd, "etc/group": "root:x:0:\nsudo:x:27:admin,x\nshort:x\nadm:x:4:x,admin\nadmin:x:1000:\n",
			"root/.ssh/authorized_keys": "# comment\n" + key + "\n", "home/admin/.ssh/authorized_keys": "from=\"192.0.2.*, x\",Command=\"a \\\"hunter2\\\" b\" " + key + "\nrubbish\n",
			"home/admin/.ssh/authorized_keys2": "ssh-rsa AAAAB3NzaC1yc2EAAAABAw==\n",
		}, `users.root.authorized_keys ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB a@b
users.root.shell /bin/bash
users.root.groups nothing hint the user's primary group is root
users.daemon.authorized_keys nothing
users.daemon.shell /usr/sbin/nologin
users.daemon.groups nothing
users.admin.authorized_keys from="192.0.2.*, x",Command="(withheld 9cbc243c4846)" ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB a@b, ssh-rsa AAAAB3NzaC1yc2EAAAABAw== hint ROOT/home/admin/.ssh/authorized_keys has lines that are not keys
users.admin.shell /bin/sh
users.admin.groups sudo, adm hint the user's primary group is admin
`},
		{"too many accounts", appliancetest.Tree{"etc/passwd": manyUsers.String(), "etc/group": ""}, "users ? ROOT/etc/passwd has more than 10000 accounts\n"},
		{"no passwd", appliancetest.Tree{"etc/group": ""}, "users ? ROOT/etc/passwd not present\n"},
		{"no group", appliancetest.Tree{"etc/passwd": "a:x:1:1::/a:/bin/sh\n"}, "users.a.authorized_keys nothing\nusers.a.shell /bin/sh\nusers.a.groups ? ROOT/etc/group not present\n"},
		{"accounts of another source", appliancetest.Tree{"etc/passwd": "+::::::\n-guest\n", "etc/group": ""}, "users ? ROOT/etc/passwd includes accounts from another source with + lines, which keel does not follow\n"},
		{"LDAP", appliancetest.Tree{"etc/passwd": "# x\n", "etc/group": "", "etc/nsswitch.conf": "passwd: files [NOTFOUND=continue] ldap # x\n"},
			"users ? ROOT/etc/nsswitch.conf also takes accounts from ldap, which keel does not query\n"},
		{"sshd reads the usual files", appliancetest.Tree{"etc/passwd": "a:x:1:1::/a:/bin/sh\n", "etc/group": "", "a/.ssh/authorized_keys": key,
			"etc/ssh/sshd_config": "#AuthorizedKeysFile /x\nInclude /etc/ssh/sshd_config.d/*.conf /etc/none\nauthorizedkeysfile=%h/.ssh/authorized_keys \".ssh/authorized_keys2\" # x\n"},
			"users.a.authorized_keys " + key + "\nusers.a.shell /bin/sh\nusers.a.groups nothing\n"},
		{"sshd reads other files", appliancetest.Tree{"etc/passwd": "a:x:1:1::/a:/bin/sh\n", "etc/group": "", "a/.ssh/authorized_keys": key,
			"etc/ssh/sshd_config": "Include sshd_config.d/*.conf\n", "etc/ssh/sshd_config.d/keys.conf": "Match User a\n  AuthorizedKeysFile /etc/ssh/keys/%u\n"},
			"users.a.authorized_keys nothing\nusers.a.shell /bin/sh\nusers.a.groups nothing\n"},
		{"unreadable keys", appliancetest.Tree{"etc/passwd": "a:x:1:1::/a:/bin/sh\n", "etc/group": "", "a/.ssh/authorized_keys": "directory"},
			"users.a.authorized_keys ? ROOT/a/.ssh/authorized_keys not readable: the path is a directory, not a regular file\nusers.a.shell /bin/sh\nusers.a.groups nothing\n"},
	})
}
