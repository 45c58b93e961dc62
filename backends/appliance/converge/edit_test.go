package converge

import "testing"

func TestEdits(t *testing.T) {
	fqdn := func(s string) string { return setFQDN(s, "2001:db8::1", "blog.example.org", "blog") }
	rename := func(s string) string { return renameInHosts(s, "db", "blog") }
	alias := func(s string) string { return setRootAlias(s, "root: a@example.org") }
	lang := func(s string) string { return setVariable(s, "LANG", "C") }
	const entry = "2001:db8::1 blog.example.org blog\n"
	for _, tt := range []struct {
		edit       func(string) string
		text, want string
	}{
		{fqdn, "# caf\xe9 blog", "# caf\xe9 blog\n" + entry},
		{fqdn, "127.0.1.1 blog\n::1 localhost\n", entry + "::1 localhost\n"},
		{fqdn, "127.0.0.1 localhost blog\n", entry + "127.0.0.1 localhost blog\n"},
		{fqdn, "192.0.2.1 old.example.org BLOG wiki # lan\n", "192.0.2.1 blog.example.org blog wiki # lan\n"},
		{rename, "fd00::db db.example.org db db2 x.db\n192.0.2.9 db.other.net\n", "fd00::db blog.example.org blog db2 x.db\n192.0.2.9 db.other.net\n"},
		{rename, "127.0.1.1 blog\n192.0.2.9 db\n", "127.0.1.1 blog\n192.0.2.9 db\n"},
		{alias, "a: b\nRoot: x,\n y\nc: d\nroot: z", "a: b\nroot: a@example.org\nc: d\n"},
		{alias, "a: b", "a: b\nroot: a@example.org\n"},
		{lang, "#LANG=x\nexport LANG=y\nLANGUAGE=z\n", "#LANG=x\nexport LANG=\"C\"\nLANGUAGE=z\n"},
	} {
		if got := tt.edit(tt.text); got != tt.want || tt.edit(got) != got {
			t.Errorf("%q: got %q, then %q, want %q", tt.text, got, tt.edit(got), tt.want)
		}
	}
}
