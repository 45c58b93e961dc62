package conf

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// short formats an Interface for tables.
func short(i Interface) string {
	text := strings.Join(strings.Fields(i.Name+" "+i.Family+" "+i.Method), " ")
	if i.Address.IsValid() {
		text += " " + i.Address.String()
	}
	if i.Gateway.IsValid() {
		text += " via " + i.Gateway.String()
	}
	if i.NoSLAAC {
		text += " noslaac"
	}
	if i.Start != "auto" && i.Family != "" {
		text += " start=" + i.Start
	}
	if i.Problem != "" {
		text += " (" + i.Problem + ")"
	}
	return strings.TrimSpace(text)
}

func TestInterfaces(t *testing.T) {
	const eth0 = "auto eth0\niface eth0 "
	for _, tt := range []struct{ name, text, want string }{
		{"nothing but lo", "auto lo\niface lo inet loopback\n", ""},
		{"two families", "auto eth0\niface eth0 inet dhcp\niface eth0 inet6 static\n  address 2001:db8:1::10\n  netmask 64\n  gateway fe80::1\n",
			"eth0 inet dhcp; eth0 inet6 static 2001:db8:1::10/64 via fe80::1 noslaac"},
		{"continued lines", "iface eth0 inet \\\n  static\n  address 192.0.2.10/24\nauto \\\n eth0\n", "eth0 inet static 192.0.2.10/24"},
		{"a comment at the end of a line is part of it", eth0 + "inet static\n address 192.0.2.10/24 # old\n", "eth0 inet static (F: the inet stanza of eth0 has a netmask that is not valid)"},
		{"options that are not indented", eth0 + "inet static\naddress 192.0.2.10/24\ngateway 192.0.2.1\n", "eth0 inet static 192.0.2.10/24 via 192.0.2.1"},
		{"a mapping", "auto eth0\nmapping eth0\n  script /usr/local/sbin/where\n  map HOME eth0-home\niface eth0-home inet static\n  address 192.0.2.10/24\n",
			"eth0 (F: a mapping script chooses the stanza of eth0, and keel does not run such scripts)"},
		{"a mapping of others", "auto eth0 wlan0\nmapping wlan*\n  script x\n  map a home\niface eth0 inet dhcp\niface home inet dhcp\n",
			"wlan0 (F: a mapping script chooses the stanza of wlan0, and keel does not run such scripts); eth0 inet dhcp"},
		{"classes", "allow-auto eth0\nallow-hotplug eth1 eth0\niface eth0 inet dhcp\niface eth1 inet dhcp\niface eth2 inet dhcp\n",
			"eth0 inet dhcp; eth1 inet dhcp start=hotplug; eth2 inet dhcp start="},
		{"a pattern", "auto /eth*\niface eth0 inet dhcp\niface wlan0 inet dhcp\n", "eth0 inet dhcp; wlan0 inet dhcp start="},
		{"a pattern with a logical name", "auto /eth*=lan\niface lan inet dhcp\n", `(F: cannot tell which interfaces match "/eth*", because only the kernel knows their names)`},
		{"a logical name", "auto eth0=home eth1\niface home inet dhcp\niface eth0 inet manual\niface eth1 inet manual\n", "eth0 inet dhcp; eth1 inet manual"},
		{"netmask as length", eth0 + "inet static\n address 192.0.2.10\n netmask 24\n", "eth0 inet static 192.0.2.10/24"},
		{"netmask as mask", eth0 + "inet static\n address 192.0.2.10\n netmask 255.255.255.128\n", "eth0 inet static 192.0.2.10/25"},
		{"a mask with holes", eth0 + "inet static\n address 192.0.2.10\n netmask 255.0.255.0\n", "eth0 inet static (F: the inet stanza of eth0 has a netmask that is not valid)"},
		{"both, the same", eth0 + "inet static\n address 192.0.2.10/24\n netmask 255.255.255.0\n", "eth0 inet static 192.0.2.10/24"},
		{"both, contradicting", eth0 + "inet static\n address 192.0.2.11/24\n netmask 255.255.0.0\n",
			"eth0 inet static (F: the inet stanza of eth0 has the prefix length /24 and the netmask 255.255.0.0, which contradict each other)"},
		{"no mask", eth0 + "inet static\n address 192.0.2.12\n", "eth0 inet static (F: the inet stanza of eth0 has neither a prefix length nor a netmask)"},
		{"no address", eth0 + "inet static\n", "eth0 inet static (F: the inet stanza of eth0 is static without an address)"},
		{"an address of the other family", eth0 + "inet static\n address 2001:db8::1/64\n", "eth0 inet static (F: the inet stanza of eth0 has an address that is not valid for its family)"},
		{"a gateway that is a name", eth0 + "inet dhcp\n gateway router\n", "eth0 inet dhcp (F: the inet stanza of eth0 has a gateway that is not an address of its family)"},
		{"inherited options", "auto eth0\niface ethernet inet static\n mtu 1500\n gateway 192.0.2.1\niface eth0 inet static inherits ethernet\n address 192.0.2.2/24\n",
			"eth0 inet static 192.0.2.2/24 via 192.0.2.1"},
		{"an inherited method", "auto eth0\niface base inet dhcp\niface eth0 inherits base\n", "eth0 inet dhcp"},
		{"an inherited address and another", "auto eth0\niface base inet static\n address 192.0.2.1/24\niface eth0 inet static inherits base\n address 192.0.2.2/24\n",
			"eth0 inet static 192.0.2.2/24 (F: the inet stanza of eth0 has two values of address)"},
		{"inherits itself", eth0 + "inherits eth0\n", "eth0 (F: eth0 inherits from a stanza that does not exist)"},
		{"inherits from nothing", eth0 + "inherits gone\n", "eth0 (F: eth0 inherits from a stanza that does not exist)"},
		{"a malformed iface line", eth0 + "inet\niface eth1 inet dhcp extra\n",
			`eth0 (F: the iface line of eth0 is not "iface NAME FAMILY METHOD"); eth1 (F: the iface line of eth1 is not "iface NAME FAMILY METHOD")`},
		{"two stanzas of one family", eth0 + "inet static\n address 192.0.2.1/24\niface eth0 inet static\n address 192.0.2.2/24\n",
			"eth0 inet static 192.0.2.1/24 (F configures eth0 more than once for one address family)"},
		{"the same stanza twice", eth0 + "inet dhcp\niface eth0 inet dhcp\n", "eth0 inet dhcp"},
		{"SLAAC turned off by an option", eth0 + "inet6 static\n address 2001:db8::1/64\n autoconf 0\n", "eth0 inet6 static 2001:db8::1/64 noslaac"},
		{"SLAAC turned off by a command", "auto eth0.45\niface eth0.45 inet6 static\n address 2001:db8::1/64\n pre-up /sbin/sysctl -q -w net/ipv6/conf/eth0.45/autoconf=0\n post-down sysctl -q -w net/ipv6/conf/eth0.45/autoconf=1\n",
			"eth0.45 inet6 static 2001:db8::1/64 noslaac"},
		{"SLAAC turned on", eth0 + "inet6 static\n address 2001:db8::1/64\n autoconf 1\n", "eth0 inet6 static 2001:db8::1/64"},
		{"an unknown family", eth0 + "can static\n bitrate 5\n", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var got []string
			for _, i := range Interfaces(Stanzas("F", tt.text)) {
				got = append(got, short(i))
			}
			if diff := cmp.Diff(tt.want, strings.Join(got, "; ")); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
		})
	}
}

func TestInterfaces_isBounded(t *testing.T) {
	stanzas := Stanzas("F", strings.Repeat("iface a inet dhcp inherits b\n", 1e5))
	if got := Interfaces(stanzas); len(got) != 1 || got[0].Problem != "F has more than 4096 stanzas" {
		t.Errorf("got %+v", got)
	}
}

func FuzzInterfaces(f *testing.F) {
	f.Add("auto eth0\niface eth0 inet static\n address 192.0.2.1/24 \\\n# x\n y\n\\\nsource a b\n")
	f.Add("\\\n\\\r\n#\\\nallow-hotplug x\x00\n")
	f.Add("auto /e*=a b=a\nmapping e* [\n map x a\niface a inherits b\niface b inherits a\ntemplate c\niface d inet6 static inherits c\nnetmask 1\naddress ::/1\n")
	f.Fuzz(func(t *testing.T, text string) {
		words := 0
		stanzas := Stanzas("F", text)
		for _, s := range stanzas {
			if len(s.Words) == 0 || !startsStanza(s.Words[0]) {
				t.Errorf("stanza %q of %q", s.Words, text)
			}
			words += len(s.Words)
			for _, option := range s.Options {
				if len(option) == 0 || startsStanza(option[0]) {
					t.Errorf("option %q of %q", option, text)
				}
				words += len(option)
			}
		}
		if words > len(strings.Fields(text)) {
			t.Errorf("%d words of %q", words, text)
		}
		seen := map[string]bool{}
		for _, i := range Interfaces(stanzas) {
			key := fmt.Sprintf("%q %q", i.Name, i.Family)
			if i.Name != "" && seen[key] || i.Name == "lo" || i.Problem == "" && i.Method == "static" && !i.Address.IsValid() {
				t.Errorf("%+v of %q", i, text)
			}
			seen[key] = true
		}
	})
}
