package network

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestReadNameservers(t *testing.T) {
	resolv := func(text string) appliancetest.Tree { return appliancetest.Tree{"etc/resolv.conf": text} }
	for _, tt := range []struct {
		name       string
		tree       appliancetest.Tree
		want, hint string
	}{
		{"one", resolv("nameserver 192.0.2.53\n"), "192.0.2.53", ""},
		{"IPv6 first, else in order", resolv("nameserver 192.0.2.54\nnameserver 2001:db8::2\nnameserver 2001:db8::1\n"), "2001:db8::2, 2001:db8::1, 192.0.2.54", ""},
		{"each once", resolv("nameserver 2001:db8::1\nnameserver 2001:DB8:0::1\nnameserver 192.0.2.53\n"), "2001:db8::1, 192.0.2.53", ""},
		{
			"three are queried", resolv("nameserver 192.0.2.4\nnameserver 192.0.2.3\nnameserver x\nnameserver 192.0.2.3\nnameserver 192.0.2.2\nnameserver 2001:db8::1\n"),
			"192.0.2.4, 192.0.2.3", "ROOT/etc/resolv.conf also names 192.0.2.2, 2001:db8::1, which is unused: the resolver queries only the first 3",
		},
		{
			"three are queried, including local resolvers", resolv("nameserver 127.0.0.1\nnameserver ::1\nnameserver 127.0.0.1\nnameserver 192.0.2.2\n"),
			"unsupported: ROOT/etc/resolv.conf names only 127.0.0.1, a local resolver with unknown upstream servers", "",
		},
		{"blanks before the keyword", resolv(" nameserver 192.0.2.53\n\tnameserver 192.0.2.54\nnameserver 192.0.2.55\n"), "192.0.2.55", "the resolver ignores line 1 of ROOT/etc/resolv.conf: the line must begin with nameserver, a space and the address, and end with LF instead of CRLF"},
		{"only space and tab are blanks", resolv("nameserver\v192.0.2.1\nnameserver 192.0.2.2\f\nnameserver \t 192.0.2.3\t; x\n"), "192.0.2.3", "the resolver ignores line 1 of ROOT/etc/resolv.conf: the line must begin with nameserver, a space and the address, and end with LF instead of CRLF"},
		{"a no-break space is no blank", resolv("nameserver\u00a0192.0.2.1\nnameserver 192.0.2.2\u00a0\nnameserver 192.0.2.3\n"), "192.0.2.3", "the resolver ignores line 1 of ROOT/etc/resolv.conf: the line must begin with nameserver, a space and the address, and end with LF instead of CRLF"},
		{
			"a leading zero is octal", resolv("nameserver 192.0.2.1\nnameserver 192.000.002.053\n"),
			"unsupported: ROOT/etc/resolv.conf names 192.000.002.053, which the resolver reads as 192.0.2.43: write four decimal numbers without leading zeros", "",
		},
		{
			"loopback, in octal", resolv("nameserver 127.0.0.01\n"),
			"unsupported: ROOT/etc/resolv.conf names 127.0.0.01, which the resolver reads as 127.0.0.1: write four decimal numbers without leading zeros", "",
		},
		{"octal in an unused field", resolv("nameserver 192.0.2.1\nnameserver 192.0.2.2\nnameserver 192.0.2.3\nnameserver 192.0.2.010\n"), "192.0.2.1, 192.0.2.2, 192.0.2.3", "ROOT/etc/resolv.conf also names 192.0.2.8, which is unused: the resolver queries only the first 3"},
		{
			"a CR is part of the address", resolv("nameserver 192.0.2.1\r\nnameserver 192.0.2.2\n"),
			"192.0.2.2", "the resolver ignores line 1 of ROOT/etc/resolv.conf: the line must begin with nameserver, a space and the address, and end with LF instead of CRLF",
		},
		{"with a zone", resolv("search example.org\nnameserver 192.0.2.53\nnameserver fe80::c256:27ff:fe00:53%eth0\n"), "fe80::c256:27ff:fe00:53%eth0, 192.0.2.53", ""},
		{"one address in two zones", resolv("nameserver fe80::1%eth0\nnameserver fe80::1%eth1\n"), "fe80::1%eth0, fe80::1%eth1", ""},
		{"CRLF, tabs, comments", resolv("# a\r\n; b\r\n\r\nnameserver\t192.0.2.53 # home\r\n#nameserver 192.0.2.55\r\n"), "192.0.2.53", ""},
		{"no address", resolv("nameserver dns.example.org\nnameserver\nnameserver 192.0.2.300\nnameserver 192.0.2.53\n"), "192.0.2.53", ""},
		{"other keywords", resolv("nameservers 192.0.2.1\noptions nameserver 192.0.2.1\ndomain 192.0.2.1\n"), "nothing", ""},
		{"empty", resolv(""), "nothing", ""},
		{"not UTF-8", resolv("\xff\xfe\nnameserver 192.0.2.53\nnameserver 192.0.2.\xff\n"), "192.0.2.53", ""},
		{"absent", appliancetest.Tree{"etc": "directory"}, "absent: ROOT/etc/resolv.conf not present", ""},
		{"a directory", appliancetest.Tree{"etc/resolv.conf": "directory"}, "malformed: ROOT/etc/resolv.conf not readable: the path is a directory, not a regular file", ""},
		{"a resolver on this machine", resolv("nameserver 127.0.0.1\nnameserver ::1\n"), "unsupported: ROOT/etc/resolv.conf names only 127.0.0.1, a local resolver with unknown upstream servers", ""},
		{"no address in particular", resolv("nameserver 0.0.0.0\n"), "unsupported: ROOT/etc/resolv.conf names only 0.0.0.0, a local resolver with unknown upstream servers", ""},
		{
			"a resolver on this machine beside a server", resolv("nameserver 127.0.0.53\nnameserver 192.0.2.2\n"),
			"192.0.2.2", "ROOT/etc/resolv.conf also names 127.0.0.53, a local resolver with unknown upstream servers",
		},
		{
			"link out of an offline root, to what is not there", appliancetest.Tree{"etc/resolv.conf": "-> /run/systemd/resolve/stub-resolv.conf"},
			"offline: ROOT/etc/resolv.conf links to /run/systemd/resolve/stub-resolv.conf, which is written at run time: not present", "",
		},
		{
			"links of links, relative", appliancetest.Tree{"etc/resolv.conf": "-> resolvconf/run/resolv.conf", "etc/resolvconf/run": "-> ../../run/resolvconf"},
			"offline: ROOT/etc/resolv.conf links to /run/resolvconf/resolv.conf, which is written at run time: not present", "",
		},
		{
			"var/run is run", appliancetest.Tree{"etc/resolv.conf": "-> ../var/run/NetworkManager/resolv.conf", "var/run": "-> /run"},
			"offline: ROOT/etc/resolv.conf links to /run/NetworkManager/resolv.conf, which is written at run time: not present", "",
		},
		{"link to nothing", appliancetest.Tree{"etc/resolv.conf": "-> /srv/resolv.conf"}, "absent: ROOT/etc/resolv.conf links to /srv/resolv.conf: not present", ""},
		{
			"the stub of systemd-resolved", appliancetest.Tree{
				"etc/resolv.conf":                      "-> ../run/systemd/resolve/stub-resolv.conf",
				"run/systemd/resolve/stub-resolv.conf": "nameserver 127.0.0.53\noptions edns0 trust-ad\n",
				"run/systemd/resolve/resolv.conf":      "# managed by man:systemd-resolved(8)\nnameserver 192.0.2.53\nnameserver 2001:db8::53\n",
			},
			"2001:db8::53, 192.0.2.53", "ROOT/run/systemd/resolve/resolv.conf is written by systemd-resolved: change the servers in that program's configuration",
		},
		{
			"the stub of systemd-resolved, copied", resolv("nameserver 127.0.0.53\n"),
			"offline: ROOT/etc/resolv.conf names 127.0.0.53, the address of systemd-resolved, but ROOT/run/systemd/resolve/resolv.conf, where systemd-resolved lists its servers at run time, is not present", "",
		},
		{
			"written by resolvconf", resolv("# Dynamic resolv.conf(5) file for glibc resolver(3) generated by resolvconf(8)\nnameserver 192.0.2.53\n"),
			"192.0.2.53", "ROOT/etc/resolv.conf is written by resolvconf: change the servers in that program's configuration",
		},
		{
			"written by NetworkManager", resolv("# Generated by NetworkManager\nnameserver 192.0.2.53\n"),
			"192.0.2.53", "ROOT/etc/resolv.conf is written by NetworkManager: change the servers in that program's configuration",
		},
		{
			"written by systemd-resolved, without its stub", appliancetest.Tree{
				"etc/resolv.conf":                 "-> /run/systemd/resolve/resolv.conf",
				"run/systemd/resolve/resolv.conf": "nameserver 192.0.2.53\n",
			},
			"192.0.2.53", "ROOT/etc/resolv.conf is written by systemd-resolved: change the servers in that program's configuration",
		},
		{"a program named in no comment", resolv("search resolvconf.example.org\nnameserver 192.0.2.53\n"), "192.0.2.53", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := tt.tree.Write(t)
			s := ReadNameservers(t.Context(), appliancetest.HostAt(t, root, nil))
			if got := appliancetest.FormatValue(root, s); got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
			if got := strings.ReplaceAll(s[0].Hint, root, "ROOT"); got != tt.hint {
				t.Errorf("got hint  %s\nwant hint %s", got, tt.hint)
			}
		})
	}
}

func TestReadNameservers_liveStubWithoutItsFile(t *testing.T) {
	root := appliancetest.Tree{"etc/resolv.conf": "nameserver 127.0.0.54\n"}.Write(t)
	want := "absent: ROOT/etc/resolv.conf names 127.0.0.54, the address of systemd-resolved, but ROOT/run/systemd/resolve/resolv.conf, where systemd-resolved lists its servers at run time, is not present"
	if got := appliancetest.FormatValue(root, ReadNameservers(t.Context(), appliancetest.HostAt(t, root, appliancetest.NoCommands{TB: t}))); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestReadNameservers_interfaces(t *testing.T) {
	const options = "auto eth0\niface eth0 inet6 static\n  address 2001:db8::2/64\n  dns-nameservers 2001:db8::53 192.0.2.53\niface eth0 inet dhcp\n\tdns-nameservers 192.0.2.54\n"
	for _, tt := range []struct {
		name string
		tree appliancetest.Tree
		want string
	}{
		{"options alone", appliancetest.Tree{"etc/network/interfaces": options}, "2001:db8::53, 192.0.2.53, 192.0.2.54"},
		{
			"options come first", appliancetest.Tree{"etc/network/interfaces": options, "etc/resolv.conf": "nameserver 192.0.2.54\nnameserver 192.0.2.55\nnameserver 2001:db8::54\n"},
			"2001:db8::53, 2001:db8::54, 192.0.2.53, 192.0.2.54, 192.0.2.55",
		},
		{
			"options answer for a file that is written at run time",
			appliancetest.Tree{"etc/network/interfaces": options, "etc/resolv.conf": "-> /run/resolvconf/resolv.conf"}, "2001:db8::53, 192.0.2.53, 192.0.2.54",
		},
		{"what is no address, and loopback", appliancetest.Tree{"etc/network/interfaces": "iface eth0 inet manual\n dns-nameservers dns.example.org 127.0.0.1 192.0.2.53 fe80::1%eth0\n"}, "fe80::1%eth0, 192.0.2.53"},
		{"outside of a stanza", appliancetest.Tree{"etc/network/interfaces": "dns-nameservers 192.0.2.1\nmapping eth0\n dns-nameservers 192.0.2.2\n"}, "absent: ROOT/etc/resolv.conf not present"},
		{"sourced, relative", appliancetest.Tree{"etc/network/interfaces": "source interfaces.d/*\n", "etc/network/interfaces.d/eth0.conf": options}, "2001:db8::53, 192.0.2.53, 192.0.2.54"},
		{"not sourced", appliancetest.Tree{"etc/network/interfaces": "auto lo\n", "etc/network/interfaces.d/eth0": options}, "absent: ROOT/etc/resolv.conf not present"},
		{
			"continued lines, comments, CRLF", appliancetest.Tree{"etc/network/interfaces": "iface eth0 inet \\\r\n  manual\r\n# dns-nameservers 192.0.2.9\r\ndns-nameservers \\\r\n 192.0.2.7\r\n"},
			"192.0.2.7",
		},
		{
			"a file that names itself", appliancetest.Tree{"etc/network/interfaces": "source /etc/network/interfaces\n"},
			"malformed: ROOT/etc/network/interfaces is part of an include loop, or too many files are included",
		},
		{
			"a shell's work", appliancetest.Tree{"etc/network/interfaces": "source $HOME/*\n"},
			`unsupported: ROOT/etc/network/interfaces names "$HOME/*", which only a shell can expand`,
		},
		{
			"a bad pattern", appliancetest.Tree{"etc/network/interfaces": "source /etc/[a\n", "etc/x": ""},
			`malformed: ROOT/etc: bad pattern "[a"`,
		},
		{
			"what cannot be read is not passed over", appliancetest.Tree{"etc/network/interfaces": "source /etc/network/*/eth0\n", "etc/network/a/eth0": options, "etc/network/b": "-> b"},
			"malformed: ROOT/etc/network/b/eth0 not readable: /etc/network/b: more than 40 symlinks: too many levels of symbolic links",
		},
		{
			"octal", appliancetest.Tree{"etc/network/interfaces": "iface eth0 inet manual\n dns-nameservers 192.0.2.053\n"},
			"unsupported: ROOT/etc/network/interfaces names 192.0.2.053, which the resolver reads as 192.0.2.43: write four decimal numbers without leading zeros",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.tree["usr/sbin/resolvconf"] = ""
			root := tt.tree.Write(t)
			if got := appliancetest.FormatValue(root, ReadNameservers(t.Context(), appliancetest.HostAt(t, root, nil))); got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}

// Without a program that applies them the options of interfaces(5) have no effect.
func TestReadNameservers_interfacesWithoutResolvconf(t *testing.T) {
	const options = "iface eth0 inet dhcp\n\tdns-nameservers 192.0.2.54\n"
	for _, tt := range []struct {
		name       string
		tree       appliancetest.Tree
		want, hint string
	}{
		{
			"none is installed", appliancetest.Tree{"etc/network/interfaces": options, "etc/resolv.conf": "nameserver 192.0.2.1\n"},
			"192.0.2.1", "dns-nameservers in ROOT/etc/network/interfaces has no effect: no resolvconf is installed",
		},
		{"none, and no resolv.conf", appliancetest.Tree{"etc/network/interfaces": options}, "absent: ROOT/etc/resolv.conf not present", ""},
		{"openresolv", appliancetest.Tree{"etc/network/interfaces": options, "etc/resolv.conf": "", "sbin/resolvconf": ""}, "192.0.2.54", ""},
		{"systemd-resolved", appliancetest.Tree{"etc/network/interfaces": options, "etc/resolv.conf": "", "etc/network/if-up.d/resolved": ""}, "192.0.2.54", ""},
		{
			"unknown", appliancetest.Tree{"etc/network/interfaces": options, "etc/resolv.conf": "", "sbin": "-> sbin"},
			"malformed: ROOT/sbin/resolvconf not readable: /sbin: more than 40 symlinks: too many levels of symbolic links", "",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := tt.tree.Write(t)
			s := ReadNameservers(t.Context(), appliancetest.HostAt(t, root, nil))
			if got := appliancetest.FormatValue(root, s); got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
			if got := strings.ReplaceAll(s[0].Hint, root, "ROOT"); got != tt.hint {
				t.Errorf("got hint  %s\nwant hint %s", got, tt.hint)
			}
		})
	}
}

func TestInterfaces_sources(t *testing.T) {
	iface := func(name string) string { return "iface " + name + " inet dhcp\n" }
	root := appliancetest.Tree{
		"etc/network/interfaces": "source interfaces.d/*\nsource /etc/a.cfg /etc/b.cfg /etc/gone.cfg\niface last inet dhcp\n" +
			"source-directory more.d gone.d\nsource none.d/*\n",
		"etc/network/interfaces.d/z":            iface("z"),
		"etc/network/interfaces.d/a.b~":         iface("odd-name"),
		"etc/network/interfaces.d/.hidden":      iface("hidden"),
		"etc/network/interfaces.d/directory/in": iface("below"),
		"etc/a.cfg":                             iface("a") + "source c.cfg\n",
		"etc/c.cfg":                             iface("c"),
		"etc/b.cfg":                             "-> /srv/b",
		"srv/b":                                 iface("b"),
		"etc/network/more.d/plain-1_X":          iface("more"),
		"etc/network/more.d/dotted.cfg":         iface("dotted"),
		"etc/network/more.d/directory/in":       iface("below2"),
	}.Write(t)
	statements, problem := loadStanzas(appliancetest.HostAt(t, root, nil))
	if problem != nil {
		t.Fatal(problem)
	}
	var got []string
	for _, s := range statements {
		got = append(got, s.Words[1]+" "+strings.TrimPrefix(s.Source, root))
	}
	want := []string{
		"odd-name /etc/network/interfaces.d/a.b~", "z /etc/network/interfaces.d/z", "a /etc/a.cfg", "c /etc/c.cfg", "b /etc/b.cfg",
		"last /etc/network/interfaces", "more /etc/network/more.d/plain-1_X",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func FuzzResolvers(f *testing.F) {
	f.Add("nameserver 192.0.2.1\nnameserver fe80::1%eth0\r\n#\nnameserver")
	f.Add("nameserver \xff\nnameserver ::ffff:127.0.0.1\n")
	f.Fuzz(func(t *testing.T, text string) {
		named, _ := resolvers("resolv.conf", text)
		servers, local := split(addressesOf(named))
		for i, a := range servers {
			if a.IsLoopback() || i > 0 && family(servers[i-1]) > family(a) {
				t.Errorf("%v of %q", servers, text)
			}
		}
		again, none := split(append(servers, servers...))
		if len(none) > 0 || !cmp.Equal(addressStrings(again), addressStrings(servers)) {
			t.Errorf("%v becomes %v, beside %v", servers, again, local)
		}
	})
}
