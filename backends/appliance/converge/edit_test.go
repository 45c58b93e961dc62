package converge

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/appliance/monit"
	"github.com/tlspu/keel/backends/appliance/notify"
	"github.com/tlspu/keel/core/accounts"
)

func TestEdits(t *testing.T) {
	const entry = "2001:db8::1 blog.example.org blog\n"

	hosts := hostsFile{own: []netip.Addr{netip.MustParseAddr("fd00::db")}}

	fqdn := func(s string) string { return setFQDN(s, "2001:db8::1", "blog.example.org", "blog") }
	rename := func(s string) string { return hosts.rename(s, newRenaming("db", "blog", hosts.fqdn(s, "db"), "")) }
	alias := func(s string) string { return setRootAlias(s, "a@example.org") }
	skip := func(s string) string { return setRootAlias(s, "") }
	lang := func(s string) string { return setVariable(s, "LANG", "C") }

	order := func(s string) string {
		return orderKeys(s, []accounts.Key{{Kind: "ssh-rsa", Blob: "A"}, {Kind: "ssh-rsa", Blob: "B"}})
	}

	derived := newRenaming("acme", "web1", "acme.corp.example", "").inPostfix
	declared := newRenaming("acme", "web1", "acme.corp.example", "web1.new.example").inPostfix
	domainAsFQDN := newRenaming("acme", "web1", "acme.example", "web1.acme.example").inPostfix

	publicSuffix := newRenaming("acme", "web1", "acme.co.uk", "web1.acme.co.uk")
	domainAsName := newRenaming("acme.example", "web1", "", "")
	qualifiedName := newRenaming("mx.acme.example", "mx2.acme.example", "", "").inPostfix

	tests := []struct {
		edit func(string) string
		text string
		want string
	}{
		{fqdn, "# caf\xe9 blog", "# caf\xe9 blog\n" + entry},
		{fqdn, "127.0.1.1 blog\n::1 localhost\n", entry + "::1 localhost\n"},
		{fqdn, "127.0.0.1 localhost blog\n", entry + "127.0.0.1 localhost blog\n"},
		{fqdn, "192.0.2.1 blog.old.example BLOG wiki # lan\n", "192.0.2.1 blog.example.org blog wiki # lan\n"},
		{fqdn, "192.0.2.1 www.example.org blog\n", "192.0.2.1 blog.example.org blog www.example.org\n"},
		{
			rename,
			"fd00::db db.example.org db db2 db.example # db\n192.0.2.9 db.other.net db\n",
			"fd00::db blog.example.org blog db2 db.example # db\n192.0.2.9 db.other.net db\n",
		},
		{rename, "127.0.1.1 blog\n127.0.0.2 db\n", "127.0.1.1 blog\n127.0.0.2 db\n"},
		{
			derived,
			"myhostname = acme.corp.example\nmydestination = acme, acme.example, $myhostname\n",
			"myhostname = web1.corp.example\nmydestination = web1, acme.example, $myhostname, acme.corp.example\n",
		},
		{
			derived,
			"mydestination = acme.corp.example,\n localhost\n",
			"mydestination = web1.corp.example,\n localhost, acme.corp.example\n",
		},
		{
			declared,
			"myhostname = acme.corp.example\nmydestination = acme.corp.example, ${mydomain}\n",
			"myhostname = web1.new.example\nmydestination = web1.new.example, ${mydomain}, corp.example\n",
		},
		{domainAsFQDN, "mydestination = acme.example\n", "mydestination = web1.acme.example, acme.example\n"},
		{publicSuffix.inPostfix, "mydestination = acme.co.uk\n", "mydestination = web1.acme.co.uk, acme.co.uk\n"},
		{publicSuffix.inMailname, "acme.co.uk\n", "acme.co.uk\n"},
		{domainAsName.inPostfix, "mydestination = acme.example\n", "mydestination = acme.example\n"},
		{domainAsName.inMailname, "acme.example\n", "acme.example\n"},
		{qualifiedName, "mydestination = mx.acme.example\n", "mydestination = mx2.acme.example, mx.acme.example\n"},
		{
			derived,
			"myhostname = acme.corp.example\n",
			"myhostname = web1.corp.example\nmydestination = $myhostname, localhost.$mydomain, localhost, acme.corp.example\n",
		},
		{
			derived,
			"mydomain = corp.example\nmydestination = $(myhostname)\n",
			"mydomain = corp.example\nmydestination = $(myhostname), acme.corp.example\n",
		},
		{
			declared,
			"myhostname = acme.corp.example\nmydestination = acme,\n# acme\n\n mail.$mydomain\n # end\n",
			"myhostname = web1.new.example\nmydestination = web1,\n# acme\n\n mail.$mydomain, mail.corp.example\n # end\n",
		},
		{func(s string) string { return setHostname(s, "blog") }, "# asset 42\ndb\n", "# asset 42\nblog\n"},
		{alias, "a: b\nRoot: x,\n# why\n y@example.net\nc: d\nroot: z", "a: b\n# why\nroot:    x, a@example.org\nc: d\n"},
		{alias, "a: b", "a: b\nroot:    a@example.org\n"},
		{skip, "root: root, team, /var/log/mail\nteam: ann, b@example.net\n", "root:    root, ann, /var/log/mail\nteam: ann, b@example.net\n"},
		{skip, "root: a@example.org\n", ""},
		{lang, "#LANG=x\nexport LANG=y\nLANGUAGE=z\n", "#LANG=x\nexport LANG=\"C\"\nLANGUAGE=z\n"},
		{order, "# b\nssh-rsa B\n# a\nssh-rsa A", "# a\nssh-rsa A\n# b\nssh-rsa B\n"},
	}
	for _, tt := range tests {
		if got := tt.edit(tt.text); got != tt.want || tt.edit(got) != got {
			t.Errorf("%q: got %q, then %q, want %q", tt.text, got, tt.edit(got), tt.want)
		}
	}
}

func TestRedact(t *testing.T) {
	const keys = "/root/.ssh/authorized_keys"

	tests := []struct {
		file string
		text string
	}{
		{postfixConf, "smtp_sasl_password_maps =\n  texthash:{relay=a:hunter2}\n"},
		{postfixConf, "#smtp_sasl_password_maps = static:a:hunter2\n"},
		{"/etc/aliases", `tickets: "|/usr/bin/post --token hunter2"`},
		{"/etc/cron-apt/config", "export http_proxy=http://a:hunter2@proxy\n"},
		{keys, `command="backup hunter2" ssh-rsa AAAA`},
		{keys, `# environment="A=hunter2" ssh-rsa AAAA`},
		{keys, "hunter2\n"},
		{keys, "hunter2 ssh-rsa AAAA"},
		{postfixConf, "smtp_sasl_password_maps =\n\thunter2\n"},
		{monit.ManifestFile, "    allow admin:hunter2"},
		{keys, `## until May: command="backup hunter2" ssh-rsa AAAA`},
		{postfixConf, "smtp_sasl_password_maps = inline:{\n# the relay\n\n  [relay]=a:hunter2 }\n"},
		{postfixConf, "mailbox_command = /usr/bin/deliver -p hunter2\n"},
		{"/etc/aliases", "tickets: \"|/usr/bin/post\n  -t hunter2\"\n"},
		{"/etc/hosts", "192.0.2.9 ipmi # password hunter2\n"},
		{notify.SettingsFile, "{\n  \"url\": \"https://example.org/hunter2\"\n}"},
		{notify.SettingsFile, `{"token":"hunter2"}`},
		{monit.ChecksFile, `if failed link then exec "/usr/bin/curl hunter2"`},
		{monit.ChecksFile, "    allow admin:hunter2"},
		{monit.ChecksFile, "set mailserver relay username a password hunter2"},
		{monit.ChecksFile, "SET MMONIT https://a:hunter2@host"},
		{monit.ChecksFile, `start program = "/opt/keel hunter2"`},
		{monit.ChecksFile, `exec "/usr/bin/keel-hook hunter2"`},
		{monit.ChecksFile, `exec "/usr/bin/keel notify" else exec "/bin/a hunter2"`},
		{notify.SettingsFile, `"token": "hunter2",`},
		{notify.SettingsFile, `"chat_id": "hunter2"`},
		{keys + "2", `command="backup hunter2" ssh-rsa AAAA`},
		{keys, `# COMMAND="backup hunter2" ssh-rsa AAAA`},
		{keys, "# Passphrase: hunter2"},
		{"/etc/hosts", "# secret hunter2"},
		{"/etc/hosts", "# token hunter2"},
		{"/etc/cron-apt/config", "export API_KEY=hunter2"},
		{"/etc/cron-apt/config", "# API_KEY=hunter2"},
		{"/etc/cron-apt/config", "SMTP_PW=hunter2"},
		{"/etc/cron-apt/config", "HOOK=https://example.org/hunter2"},
		{postfixConf, "maps = static:hunter2"},
		{postfixConf, "maps = inline:{\n a=b\n c=hunter2 }"},
	}
	for _, tt := range tests {
		if got := string(Redact(tt.file, tt.text)); strings.Contains(got, "hunter2") {
			t.Errorf("%s shows %q", tt.file, got)
		}
	}
}

func TestHostsFile_checkFree(t *testing.T) {
	const text = "127.0.1.1 blog\n192.0.2.1 www\n192.0.2.9 db.example.org db\n"

	hosts := hostsFile{own: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}

	for name, free := range map[string]bool{"blog": true, "www": true, "new": true, "DB": false} {
		if err := hosts.checkFree(text, name); (err == nil) != free {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
