package appliance

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/document"
)

// specOf reads a valid document without its first line.
func specOf(t *testing.T, text string) *Spec {
	t.Helper()
	spec, err := parse([]byte("{version: 1, " + text + "}"))
	if err != nil {
		t.Fatal(err)
	}
	if err := spec.Validate().Err(); err != nil {
		t.Fatal(err)
	}
	return spec
}

const key = "mJ0e0M1Yp5yqkq6l6sZbY3bD7xkQvU1Wk0o3g5y2n3M="

func TestSpec_Entries(t *testing.T) {
	for _, tt := range []struct{ name, text, want string }{
		{"one line for a whole section", "secrets: {db_password: {file: /a}}, app: {email: a@b.c}, first_login_wizard: true, preseed: {}", `
secrets <nil>
app <nil>
first_login_wizard true`},
		{"slaac has no default", `network: {interfaces: {a: {ipv6: {method: static, address: "fd00::1/64"}}, b: {ipv6: {method: static, address: "fd00::1/64", slaac: false}}, c: {ipv6: {method: auto}}}}`, `
network.interfaces.a.ipv6.method static
network.interfaces.a.ipv6.address fd00::1/64
network.interfaces.b.ipv6.method static
network.interfaces.b.ipv6.address fd00::1/64
network.interfaces.b.ipv6.slaac false
network.interfaces.c.ipv6.method auto`},
		{"peers by key, defaults first", `network: {overlay: {wireguard: {address: "fd00::1/64", peers: [{allowed_ips: ["fd00::2/128"], public_key: ` + key + `, endpoint: "a:1"}]}}}`, `
network.overlay.wireguard.interface wg0
network.overlay.wireguard.listen_port 51820
network.overlay.wireguard.address fd00::1/64
network.overlay.wireguard.peers.` + key + `.allowed_ips [fd00::2/128]
network.overlay.wireguard.peers.` + key + `.endpoint a:1`},
		{"a monitor is off unless declared", "monitor: {checks: {disk: {warn: 5}}}", `
monitor.enabled false
monitor.checks.disk.warn 5`},
		{"no monitor", "monitor: {}", ""},
		{"a secret instead of a word", "hub: {api_key: {file: /a}}", "\nhub.api_key <nil>"},
		{"a list of mappings is one value", `database: {client: {engine: redis, primary: {host: "::1"}, replicas: [{host: "::2", port: 1}, {host: "::3"}]}}`, `
database.client.engine redis
database.client.primary.host ::1
database.client.replicas [host ::2 port 1 host ::3]`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := ""
			for _, entry := range specOf(t, tt.text).Entries() {
				got += fmt.Sprintf("\n%s %v", strings.Join(entry.Path, "."), entry.Value)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
		})
	}
}

func TestField_reasons(t *testing.T) {
	const off = "so what it governs is not compared; it takes effect when enabled becomes true"
	for _, tt := range []struct{ text, path, want string }{
		{"", "instance.hostname", ""},
		{"secrets: {db_password: {file: /a}}", "secrets", "values are never read, on either side, withheld"},
		{"", "secrets.db_password.file", "values are never read, on either side, withheld"},
		{"hub: {api_key: skip}", "hub.api_key", ""},
		{"hub: {api_key: {file: /a}}", "hub.api_key", "secret reference"},
		{"", "network.overlay.wireguard.private_key.file", "a secret reference"},
		{"tls: {acme: {enabled: true}}", "tls.acme.domains", ""},
		{"tls: {acme: {enabled: true}}", "tls.acme.agree_tos", "consent to register an account: the machine records the account, not the consent"},
		{"tls: {acme: {enabled: false}}", "tls.acme.enabled", ""},
		{"tls: {acme: {enabled: false}}", "tls.acme.agree_tos", "tls.acme is off in the spec (enabled is false), " + off},
		{"tls: {acme: {domains: [a]}}", "tls.acme.domains", "tls.acme is off in the spec (enabled is not declared), " + off},
		{"monitor: {enabled: false}", "monitor.checks.network.eth0.link", "monitor is off in the spec (enabled is false), " + off},
		{"monitor: {enabled: false}", "monitor.notify.ntfy.url", "monitor is off in the spec (enabled is false), " + off + ", withheld"},
		{"monitor: {enabled: true, notify: {ntfy: {url: {file: /a}}}}", "monitor.notify.ntfy.url.file", "notification channels are neither compared nor repeated: their URLs can be credentials, withheld"},
		{"database: {server: {engine: redis, role: standalone}}", "database.server.role", ""},
		{
			"database: {server: {engine: redis, role: standalone}}", "database.server.replication.allowed_from",
			"the declared role is standalone, so this field describes nothing; it is compared when the role is primary",
		},
		{"database: {server: {engine: redis, role: primary}}", "database.server.replication.allowed_from", ""},
		{
			`appliance: {name: web, vip: "fd7a:11c2:90::ffff:1"}, network: {overlay: {wireguard: {address: "fd7a:11c2:90::1/64"}}}`, "database.server.listen",
			"on a pair of nodes (appliance.vip), this value depends on which node holds the shared address, and this version of keel cannot determine that",
		},
		{
			"database: {server: {engine: redis, role: primary}}", "database.server.replication.primary.port",
			"the declared role is primary, so this field describes nothing; it is compared when the role is replica",
		},
	} {
		f := specOf(t, tt.text).Field(strings.Split(tt.path, "."))
		got := f.Reason
		if f.Withhold {
			got += ", withheld"
		}
		if got != tt.want {
			t.Errorf("%s of %s:\n got %q\nwant %q", tt.path, tt.text, got, tt.want)
		}
	}
}

func TestField_Comparable(t *testing.T) {
	list := func(items ...string) []string { return items }
	spec := specOf(t, "")
	for _, tt := range []struct {
		path string
		a, b any
		same bool
	}{
		{"instance.hostname", "Blog", " blog. ", true},
		{"tls.acme.enabled", true, "true", true},
		{"tls.acme.domains", list("A.example.org.", "b"), list("a.example.org", "b"), true},
		{"tls.acme.domains", list("a", "b"), list("b", "a"), false},
		{"security.alerts", "Ops@Example.org", "ops@example.org", true},
		{"network.interfaces.a.ipv6.address", "2001:DB8:0001::10/64", "2001:db8:1::10/64", true},
		{"network.interfaces.a.ipv6.address", "2001:db8:1::10/64", "2001:db8:1::11/64", false},
		{"network.interfaces.a.ipv6.gateway", "FE80::1", "fe80::1", true},
		{"network.nameservers", list("2001:DB8:0::1", "2001:db8::1"), list("2001:db8::1"), true},
		{"network.nameservers", list("192.0.2.1", "192.0.2.2"), list("192.0.2.2", "192.0.2.1"), false},
		{"network.overlay.wireguard.peers.k.endpoint", "[2001:DB8:0::20]:51820", "[2001:db8::20]:51820", true},
		{"network.overlay.wireguard.peers.k.endpoint", "VPN.example.org.:1", "vpn.example.org:1", true},
		{"network.overlay.wireguard.peers.k.allowed_ips", list("fd00::2/128", "10.0.0.0/8"), list("10.0.0.0/8", "FD00::2/128"), true},
		{"users.ops.groups", list("sudo", "adm"), list("adm", "sudo"), true},
		{"users.ops.groups", list(), nil, true},
		{"users.ops.authorized_keys", list("ssh-rsa A", "ssh-rsa B"), list("ssh-rsa B", "ssh-rsa A"), false},
		{"users.ops.authorized_keys", list("ssh-rsa A"), list("ssh-rsa a"), false},
		{"users.ops.authorized_keys", list(`from="a b" ssh-rsa A x`), list("from=\"a b\"\tssh-rsa  A y"), true},
		{"users.ops.authorized_keys", list(`from="a" ssh-rsa A`), list(`from="b" ssh-rsa A`), false},
		{"users.ops.authorized_keys", list(`restrict ssh-rsa A`), list(`ssh-rsa A`), false},
		{"users.ops.authorized_keys", list(`from="\" ssh-rsa A " ssh-rsa B`), list(`from="\" ssh-rsa A " ssh-rsa C`), false},
		{"locale.timezone", "Europe/Lisbon", "europe/lisbon", false},
		{"locale.timezone", "UTC", "Etc/UTC", true},
		{"locale.lang", "pt_PT.UTF-8", "pt_PT.utf8", true},
		{"locale.lang", "pt_PT.UTF-8@x", "pt_PT.utf8", false},
		{"locale.lang", "de_DE@euro", "de_DE", false},
		{"database.server.listen", list("::1", "127.0.0.1"), list("127.0.0.1", "0:0::1"), true},
		{"database.server.replication.primary.port", int64(3306), "3306", true},
		{"database.server.replication.allowed_from", list("2804:710:d0:5::/64", "192.0.2.0/24"), list("192.0.2.%", "2804:710:d0:5:%"), true},
		{"database.server.replication.allowed_from", list("2804:710:d0:5::9/64"), list("2804:710:d0:5:%"), true},
		{"database.server.replication.allowed_from", list("2001:db8::7/128"), list("2001:db8::7"), true},
		{"database.server.replication.allowed_from", list("2001:db8::/32"), list("2001:db8:0:%"), false},
		{"database.server.replication.allowed_from", list("192.0.2.0/24"), list("192.0.%"), false},
		{"database.server.replication.allowed_from", list("DB.example.org."), list("db.example.org"), true},
		{"database.server.replication.allowed_from", list("192.0.2._"), list("192.0.2.0/24"), false},
		{"monitor.checks.disk.warn", 2.0, int64(2), true},
	} {
		f := spec.Field(strings.Split(tt.path, "."))
		if a, b := f.Comparable(tt.a), f.Comparable(tt.b); cmp.Equal(a, b) != tt.same {
			t.Errorf("%s: %v and %v are compared as %v and %v", tt.path, tt.a, tt.b, a, b)
		}
	}
}

// testdata/rules.txt must have a valid document for each field.
func TestTable_isTested(t *testing.T) {
	tested := map[string]bool{}
	var walk func(n *node, v *document.Value)
	walk = func(n *node, v *document.Value) {
		tested[n.path.String()] = true
		for _, e := range v.Entries {
			if next := n.get(e.Key.Text); next != nil {
				walk(next, e.Value)
			}
		}
		for _, item := range v.Items {
			if n.kind.records {
				walk(n.get("*"), item)
			}
		}
	}
	for text, problems := range examples(t) {
		if spec, err := parse([]byte(text)); err == nil && len(problems) == 0 {
			walk(spec.fields, spec.root)
		}
	}
	for _, r := range table() {
		if !tested[r.path.String()] {
			t.Errorf("testdata/rules.txt has no valid document with %s", r.path)
		}
	}
}

// TestMarshal: a document that is written from the fields of another declares the same.
func TestMarshal(t *testing.T) {
	for text, problems := range examples(t) {
		if len(problems) > 0 {
			continue
		}
		spec, err := parse([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		entries := slices.DeleteFunc(spec.Entries(), func(l Entry) bool { return l.Value == nil || l.Path[len(l.Path)-1] == "replicas" })
		made, err := Marshal(entries)
		if err != nil {
			t.Fatal(err)
		}
		again, err := parse(made)
		if err != nil {
			t.Fatalf("%v\n%s", err, made)
		}
		got := again.Entries()
		for _, want := range entries {
			if !slices.ContainsFunc(got, func(l Entry) bool { return cmp.Equal(l, want) }) {
				t.Errorf("%v is not in\n%s", want, made)
			}
		}
		if len(got) != len(entries) {
			t.Errorf("%d leaves became %d:\n%s", len(entries), len(got), made)
		}
	}
	made, err := Marshal([]Entry{
		{[]string{"security", "alerts"}, "no"}, {[]string{"network", "overlay", "wireguard", "peers", key, "allowed_ips"}, []string{"fd00::2/128"}},
		{[]string{"instance", "hostname"}, "blog"}, {[]string{"network", "interfaces", "7", "ipv4", "method"}, "dhcp"},
	})
	want := `version: 1
instance:
  hostname: blog
network:
  overlay:
    wireguard:
      peers:
        - public_key: ` + key + `
          allowed_ips:
            - fd00::2/128
  interfaces:
    "7":
      ipv4:
        method: dhcp
security:
  alerts: "no"
`
	if diff := cmp.Diff(want, string(made)); diff != "" || err != nil {
		t.Errorf("%v, -want +got:\n%s", err, diff)
	}
}

func TestField_withholdsWhatMayBeSecret(t *testing.T) {
	spec := specOf(t, "")

	for _, path := range []string{
		"app.options.a",
		"preseed.A",
		"monitor.notify.telegram.chat_id",
		"monitor.notify.telegram.token",
		"monitor.notify.ntfy.token",
		"monitor.notify.webhook.url",
	} {
		if !spec.Field(strings.Split(path, ".")).Withhold {
			t.Errorf("%s is shown", path)
		}
	}
}
