package user

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/machine"
)

func TestHost(t *testing.T) {
	h := machine.Boot(t, machine.Options{})
	m := contract.Machine(t, h.Root(), h.Runner())
	a, b := public("a"), public("b")
	all := with("deploy", "uid", "1200", "group", "users", "groups", "sudo,adm", "shell", "/bin/bash", "authorizedKeys", a+"\n"+b)
	keys := with("deploy", "authorizedKeys", a)
	const (
		modes = "stat -c '%a %U:%G' ~deploy ~deploy/.ssh ~deploy/.ssh/authorized_keys"
		good  = "700 deploy:users\n700 deploy:users\n600 deploy:users"
		file  = "cat ~deploy/.ssh/authorized_keys"
	)
	for _, c := range []struct {
		name, before string // before is a command on the host
		params       map[string]string
		changed      bool
		wantErr      string
		shell, want  string // a command on the host, and what it prints afterwards
	}{
		{name: "create", before: "echo HOME_MODE 0700 >>/etc/login.defs", params: all, changed: true,
			shell: "id deploy; getent passwd deploy; " + modes, want: "uid=1200(deploy) gid=100(users) groups=100(users),4(adm),27(sudo)\ndeploy:x:1200:100::/home/deploy:/bin/bash\n" + good},
		{name: "again", params: all, shell: file, want: a + "\n" + b},
		{name: "no other groups, another shell", params: with("deploy", "groups", "", "shell", "/bin/sh"), changed: true,
			shell: "id -Gn deploy; getent passwd deploy | cut -d: -f7", want: "users\n/bin/sh"},
		{name: "a key is revoked", params: keys, changed: true, shell: file, want: a},
		{name: "the user adds a key", before: "runuser -u deploy -- sh -c 'echo " + b + " >>~deploy/.ssh/authorized_keys'", params: keys, changed: true, shell: file, want: a},
		{name: "the user adds a key in another file", before: "runuser -u deploy -- sh -c 'echo " + b + " >~deploy/.ssh/authorized_keys2'", params: keys, changed: true, shell: "ls ~deploy/.ssh", want: "authorized_keys"},
		{name: "others can write", before: "chmod 777 ~deploy/.ssh; chown root ~deploy/.ssh/authorized_keys; chmod 666 ~deploy/.ssh/authorized_keys", params: keys, changed: true, shell: modes, want: good},
		{name: "the user cannot read it", before: "chown root ~deploy/.ssh/authorized_keys", params: keys, changed: true, shell: modes, want: good},
		{name: "others can write to the home", before: "chmod 770 ~deploy", params: keys, wantErr: "run chmod go-w on it", shell: modes, want: strings.Replace(good, "700", "770", 1)},
		{name: "the user links the directory to that of root", params: keys, wantErr: "/root",
			before: "chmod 700 ~deploy; mkdir -p /root/.ssh; runuser -u deploy -- sh -c 'mv ~deploy/.ssh ~deploy/old; ln -s /root/.ssh ~deploy/.ssh'",
			shell:  "ls -A /root/.ssh", want: ""},
		{name: "the user links the file to one of root", params: keys, wantErr: "/etc/shadow",
			before: "cp /etc/shadow /shadow; runuser -u deploy -- sh -c 'rm ~deploy/.ssh; mkdir ~deploy/.ssh; ln -s /etc/shadow ~deploy/.ssh/authorized_keys'",
			shell:  "cmp /etc/shadow /shadow && stat -c %U /etc/shadow", want: "root"},
		{name: "keys of root", params: with("root", "authorizedKeys", a), changed: true, shell: "stat -c '%a %U' /root/.ssh/authorized_keys", want: "600 root"},
		{name: "a uid that is taken", params: with("eve", "uid", "1200"), wantErr: "that UID belongs to user deploy", shell: "getent passwd eve; true", want: ""},
		{name: "a home that cannot be made", before: "touch /blocked", params: with("eve", "home", "/blocked/eve"), wantErr: "cannot create directory", shell: "getent passwd eve; true", want: ""},
		{name: "no home", params: with("daemon2", "home", "/nonexistent", "shell", "/usr/sbin/nologin"), changed: true, shell: "ls -d /nonexistent 2>&1 | grep -c cannot", want: "1"},
		{name: "a killed useradd", before: "useradd -M -c '" + homeless + "' half; sed -i /^half/d /etc/shadow", params: with("half"), changed: true,
			shell: "stat -c '%a %U:%G' ~half ~half/.profile; getent passwd half | cut -d: -f5-; cut -d: -f1 /etc/shadow | grep half", want: "700 half:half\n644 half:half\n:/home/half:/bin/sh\nhalf"},
		{name: "remove a user who runs a process", before: "systemd-run -q -p Type=exec --uid=deploy --unit=busy sleep infinity", params: with("deploy", "ensure", "absent"),
			wantErr: "user deploy is currently used by process", shell: "id -u deploy", want: "1200"},
		{name: "remove", before: "systemctl stop busy", params: with("deploy", "ensure", "absent"), changed: true, shell: "getent passwd deploy; ls /home", want: "deploy\nhalf"},
		{name: "remove again", params: with("deploy", "ensure", "absent"), shell: "ls /home", want: "deploy\nhalf"},
		{name: "nobody inherits a home that has stayed", before: "useradd -m -u 3000 last; useradd -m gone; userdel gone", params: with("next"), changed: true,
			shell: "id -u next; stat -c %u /home/gone", want: "3002\n3001"},
		{name: "a user gets the home back", params: with("gone", "authorizedKeys", a), changed: true, shell: "stat -c %U ~gone/.profile", want: "gone"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.before != "" {
				h.Exec(t, "sh", "-ec", c.before)
			}
			m.Forget()
			res := drift.Ensure(t.Context(), m.Target(handler.Spec{ID: "u", Handler: Handler{}, Params: c.params}), drift.Options{})
			if res.Changed != c.changed || (res.Err == nil) != (c.wantErr == "") || res.Err != nil && !strings.Contains(res.Err.Error(), c.wantErr) {
				t.Errorf("got %v, %v, want %v, %q", res.Changed, res.Err, c.changed, c.wantErr)
			}
			if got := h.Exec(t, "sh", "-c", c.shell); got != c.want {
				t.Errorf("%s: got\n%s\nwant\n%s", c.shell, got, c.want)
			}
		})
	}
}

// TestHost_sshd checks each result by logging in to the real sshd.
func TestHost_sshd(t *testing.T) {
	h := machine.Boot(t, machine.Options{Root: "services-root"})
	m := contract.Machine(t, h.Root(), h.Runner())
	key := h.Exec(t, "sh", "-ec", "ssh-keygen -q -N '' -t ed25519 -f /key; cat /key.pub")
	for _, c := range []struct{ name, config, keys, wantErr, login string }{
		{"forced command", "", `command="echo restricted" ` + key, "", "restricted"},
		{"forced command removed", "", key, "", "shell"},
		{"unquoted option", "", "from=127.0.0.1 " + key, "options that sshd rejects", "shell"},
		{"repeated option", "", `from="*",from="*" ` + key, "options that sshd rejects", "shell"},
		{"network with host bits", "", `from="127.0.0.1/8" ` + key, "options that sshd rejects", "shell"},
		{"prefix too long", "", `from="127.0.0.1,!10.0.0.0/33" ` + key, "options that sshd rejects", "shell"},
		{"empty source", "", `from="" ` + key, "options that sshd rejects", "shell"},
		{"principals without a CA", "", `principals="a" ` + key, "options that sshd rejects", "shell"},
		{"day and month swapped", "", `expiry-time="20993112" ` + key, "options that sshd rejects", "shell"},
		{"port out of range", "", `permitopen="a:65536" ` + key, "options that sshd rejects", "shell"},
		{"valid sources", "", `from="*.example.org,!10.0.0.0/8,::1/128,127.0.0.0/8" ` + key, "", "shell"},
		{"valid options", "", `restrict,from="127.0.0.1",permitopen="a:1",expiry-time="20991231" ` + key, "", "shell"},
		{"file not read", "AuthorizedKeysFile /etc/keys/%u", key, "sshd does not read", "denied"},
		{"setting for another user", "Match User git\nAuthorizedKeysFile /etc/keys/%u", key, "", "shell"},
		{"revoked, but in a second file", "AuthorizedKeysFile .ssh/authorized_keys /key.pub", "", "also accepts the keys in /key.pub", "shell"},
		{"revoked", "AuthorizedKeysCommand /bin/true\nAuthorizedKeysCommandUser nobody", "", "", "denied"},
	} {
		h.Exec(t, "sh", "-ec", `echo "$0" >/etc/ssh/sshd_config.d/test.conf; systemctl reset-failed; systemctl restart ssh`, c.config)
		m.Forget()
		err := drift.Ensure(t.Context(), m.Target(handler.Spec{ID: "u", Handler: Handler{}, Params: with("deploy", "authorizedKeys", c.keys)}), drift.Options{}).Err
		login := h.Exec(t, "sh", "-c", "ssh -i /key -o BatchMode=yes -o StrictHostKeyChecking=no deploy@127.0.0.1 echo shell || echo denied")
		if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) || login != c.login {
			t.Errorf("%s: got %v and login %q, want %q and %q", c.name, err, login, c.wantErr, c.login)
		}
	}
}
