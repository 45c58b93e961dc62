package conf

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// list formats directives for tables.
func list(all []Directive) string {
	var parts []string
	for _, d := range all {
		parts = append(parts, fmt.Sprintf("%s%q", d.Name, d.Args))
	}
	return strings.Join(parts, " ")
}

func TestServers(t *testing.T) {
	for _, tt := range []struct {
		name          string
		parse         func(string) ([]Directive, error)
		text          string
		want, wantErr string
	}{

		{"Redis", ParseRedis, "# x\nBIND 127.0.0.1 -::1\nrequirepass " + secret + "\nslaveof \"192.0.2.1\" '6379'\ninclude \"/etc/re\\x64is/a b.conf\"\n  port 6380\r\n",
			`include["/etc/redis/a b.conf"] port["6380"]`, ""},
		{"Redis, a quote without an end", ParseRedis, "requirepass \"" + secret, "", "line 1: unbalanced quotes"},
		{"Redis, text after a quote", ParseRedis, "\nmasterauth 'a'" + secret, "", "line 2: unbalanced quotes"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := tt.parse(tt.text)
			if diff := cmp.Diff(tt.want, list(got)); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
			if err != nil && err.Error() != tt.wantErr || err == nil && tt.wantErr != "" {
				t.Errorf("got error %v, want %q", err, tt.wantErr)
			}
			withoutSecret(t, got, err)
		})
	}
}

// fuzzLines checks that an error names a line of the text, and that the directives are in
// its order.
func fuzzLines(f *testing.F, parse func(string) ([]Directive, error)) {
	f.Fuzz(func(t *testing.T, text string) {
		lines := strings.Count(text, "\n") + 1
		got, err := parse(text)
		number := 1
		if err != nil {
			if _, scan := fmt.Sscanf(err.Error(), "line %d:", &number); scan != nil || number < 1 || number > lines || got != nil {
				t.Errorf("%v beside %v", err, got)
			}
		}
		for _, d := range got {
			if d.Line < number || d.Line > lines || d.Name == "" {
				t.Errorf("%+v of %q", got, text)
			}
			number = d.Line
		}
	})
}

func FuzzParseRedis(f *testing.F) {
	f.Add("bind \"\\x41\\n\" 'a\\'b'\ninclude a\nport \"")
	fuzzLines(f, ParseRedis)
}

func TestParseConninfo(t *testing.T) {
	for _, tt := range []struct{ text, want string }{
		{"host=192.0.2.1 port=5432 user=rep password=" + secret, "192.0.2.1 5432"},
		{"host = 'db one' password = '" + secret + " \\' host=x' port\t=\n5433", "db one 5433"},
		{"host=a\\ b", "a b "},
		{"hostaddr=192.0.2.2 host=db.example.org", "192.0.2.2 "},
		{"host=a,b port=1,2", "a,b 1,2"},
		{"", " "},
		{"postgresql://rep:" + secret + "@db.example.org:5433/x?application_name=y", "db.example.org 5433"},
		{"postgresql://rep:" + secret + "?a@db:5433/x", "db 5433"},
		{"postgresql://db/x?password=a@" + secret, "db "},
		{"postgres://[2001:db8::1]:5433,192.0.2.1/", "2001:db8::1,192.0.2.1 5433,"},
		{"postgresql://%2Frun%2Fpg/x?port=1&password=" + secret, "/run/pg 1"},
		{"postgresql:///x?host=db&hostaddr=192.0.2.1", "192.0.2.1 "},
		{"password='" + secret, "not a valid libpq connection string"},
		{"host=a " + secret[:8], "not a valid libpq connection string"},
		{"a b=" + secret, "not a valid libpq connection string"},
		{"=" + secret, "not a valid libpq connection string"},
		{"postgresql://[::1/" + secret, "not a valid libpq connection string"},
		{"postgresql://%zz/" + secret, "not a valid libpq connection string"},
	} {
		host, port, err := ParseConninfo(tt.text)
		got := host + " " + port
		if err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("ParseConninfo(%q) = %q, want %q", tt.text, got, tt.want)
		}
		withoutSecret(t, got)
	}
}

func FuzzParseConninfo(f *testing.F) {
	f.Add("host='a\\'b' port=1", "x y")
	f.Add("postgresql://a:b@[::1]:1,c/d?host=%41", "'\\")
	quote := strings.NewReplacer(`\`, `\\`, `'`, `\'`)
	f.Fuzz(func(t *testing.T, text, host string) {
		_, _, _ = ParseConninfo(text)
		got, _, err := ParseConninfo("password='' host='" + quote.Replace(host) + "'")
		if err != nil || got != host {
			t.Errorf("host %q is read as %q, %v", host, got, err)
		}
	})
}

func TestParseHBA(t *testing.T) {
	for _, tt := range []struct{ name, text, want string }{
		{"all kinds of fields", `local  all        all                              peer map="a #b"
host   "all"      "my user" 192.0.2.0 255.255.255.0 scram-sha-256
host   db1,@dbs   +staff,/^r_ samehost            md5 # x
host   all        all       .example.org           md5
host   replication rep      2001:DB8::/32 \
       scram-sha-256
include_if_exists /etc/pg/extra.conf
hostssl "a""b", c all "samenet" ldap ldapbindpasswd="` + secret + `"
host all all 2001:db8::1 ffff:ffff:: trust
`, `1 local all all  peer
2 host "all" "my user" 192.0.2.0/24 scram-sha-256
3 host db1,@dbs +staff,/^r_ samehost md5
4 host all all .example.org md5
5 host replication rep 2001:db8::/32 scram-sha-256
7 include_if_exists /etc/pg/extra.conf
8 hostssl "a"b",c all "samenet" ldap
9 host all all 2001:db8::/32 trust
`},
		{"a name with a prefix", "host   all        all       host.example.org/32    trust\n", "line 1: invalid network prefix, or a host name with a prefix length"},
		{"a comma after a blank", "host a , b all all md5\n", "line 1: invalid authentication method"},
		{"a method of other connections", "host all all all peer\n", "line 1: invalid authentication method"},
		{"a length as netmask", "host all all 192.0.2.1 24 md5\n", "line 1: the address has no valid netmask"},
		{"no netmask", "\nhost all all 192.0.2.1 trust\n", "line 2: the address has no valid netmask"},
		{"a quote without an end", "host all all all ldap \"" + secret, "line 1: missing closing quote"},
		{"an unknown type", secret, "line 1: unknown connection type"},
		{"an unknown method", "local all all " + secret, "line 1: invalid authentication method"},
		{"an option without a name", "local all all pam " + secret[:8], "line 1: an option is not of the form NAME=VALUE"},
		{"too short", "local all", "line 1: missing database or user"},
		{"no address", "host all all", "line 1: missing address"},
		{"an include without a path", "include", "line 1: an include directive needs exactly one path"},
		{"a backslash at the end", "local all all peer\\", "line 1: the file ends with a backslash"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			rules, err := ParseHBA(tt.text)
			got := ""
			names := func(all []HBAName) string {
				var parts []string
				for _, n := range all {
					if n.Quoted {
						n.Text = `"` + n.Text + `"`
					}
					parts = append(parts, n.Text)
				}
				return strings.Join(parts, ",")
			}
			for _, r := range rules {
				if r.Path != "" {
					got += fmt.Sprintln(r.Line, r.Type, r.Path)
					continue
				}
				got += fmt.Sprintln(r.Line, r.Type, names(r.Databases), names(r.Users), r.Address, r.Method)
			}
			if err != nil {
				got = err.Error()
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
			withoutSecret(t, rules, err)
		})
	}
}

func FuzzParseHBA(f *testing.F) {
	f.Add("host \"a\"\"b\",c all 1.1.1.1 255.0.0.0 md5 a=\"b c\"\\\n#\ninclude x\nlocal all all peer")
	f.Fuzz(func(t *testing.T, text string) {
		rules, err := ParseHBA(text)
		for _, r := range rules {
			if err != nil || r.Path == "" && (len(r.Databases) == 0 || len(r.Users) == 0 || r.Method == "" || r.Type != "local" && r.Address == "") {
				t.Errorf("%+v, %v of %q", r, err, text)
			}
		}
	})
}
