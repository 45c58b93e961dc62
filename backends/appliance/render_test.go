package appliance

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/appliance/observe/network"
	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestFirstBoot(t *testing.T) {
	const static6 = "ipv6: {method: static, address: '2001:db8::1/64', gateway: 'fe80::1', slaac: false}"
	const static4 = "ipv4: {method: static, address: 192.0.2.1/25, gateway: 192.0.2.126}"
	const servers = "nameservers: ['2001:db8::53', '2001:db8::54', 192.0.2.53, 192.0.2.54]"
	for _, tt := range []struct{ name, text, want string }{
		{"nothing", "", ""},
		{
			"values", `
instance: {hostname: blog, fqdn: blog.example.org}
preseed: {AUTOGROW: ONCE, ROOT_PASS: hunter2, X: "it's $1"}
first_login_wizard: true
security: {updates_at_first_boot: Force, alerts: skip}
hub: {api_key: {file: /a}}
app: {options: {pages: 7, wiki: true}, email: ops@example.org}
secrets: {db_password: {generate: true}, root_password: {file: /a}}
`, `HOSTNAME=blog
FQDN=blog.example.org
ROOT_PASS='[masked]'
DB_PASS='[masked]'
APP_EMAIL=ops@example.org
APP_PAGES=7
APP_WIKI=TRUE
HUB_APIKEY='[masked]'
SEC_ALERTS=SKIP
SEC_UPDATES=FORCE
AUTO_RUN=TRUE
AUTOGROW=ONCE
ROOT_PASS='[masked]'
X='it'"'"'s $1'`,
		},
		{"secrets by other names", "preseed: {admin_pass: hunter2, DB_PWD: hunter2, DBPW_1: hunter2, DSN: 'smtp://a:hunter2@example.org', UPWARD: x}",
			"admin_pass='[masked]'\nDB_PWD='[masked]'\nDBPW_1='[masked]'\nDSN='[masked]'\nUPWARD=x"},
		{"the host of a container", "network: {managed_by: host, interfaces: {eth0: {" + static4 + "}}}", ""},
		{
			"one static family gets servers of both", "network: {interfaces: {eth0: {" + static6 + ", ipv4: {method: dhcp}}}, " + servers + "}", `IP_CONFIG=dhcp
IP6_CONFIG=static
IP6_ADDRESS=2001:db8::1/64
IP6_GW=fe80::1
IP6_SLAAC=no
IP6_DNS1=2001:db8::53
IP6_DNS2=192.0.2.53
! inithooks.conf has no variable for the name server 2001:db8::54
! inithooks.conf has no variable for the name server 192.0.2.54`,
		},
		{
			"two static families", "network: {interfaces: {eth0: {" + static6 + ", " + static4 + "}}, " + servers + "}", `IP_CONFIG=static
IP_ADDRESS=192.0.2.1
IP_NETMASK=255.255.255.128
IP_GW=192.0.2.126
IP_DNS1=192.0.2.53
IP_DNS2=192.0.2.54
IP6_CONFIG=static
IP6_ADDRESS=2001:db8::1/64
IP6_GW=fe80::1
IP6_SLAAC=no
IP6_DNS1=2001:db8::53
IP6_DNS2=2001:db8::54`,
		},
		{"two interfaces", "network: {interfaces: {eth0: {" + static4 + "}, eth1: {ipv4: {method: dhcp}}}}", "IP_CONFIG=dhcp"},
		{
			"the last interface", "network: {interfaces: {eth0: {" + static6 + ", " + static4 + "}, eth1: {ipv6: {method: auto}, ipv4: {method: none}}}}", `IP_CONFIG=static
IP_ADDRESS=192.0.2.1
IP_NETMASK=255.255.255.128
IP_GW=192.0.2.126
IP6_CONFIG=dhcp`,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := firstBoot(appliancetest.ParseSpec(t, "version: 1\n"+tt.text), false, nil)
			got := strings.ReplaceAll(strings.Join(b.lines, "\n"), "export ", "")
			for _, note := range b.notes {
				got += "\n! " + note
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
		})
	}
}

func TestRenderCommand(t *testing.T) {
	root := appliancetest.Tree{network.ContainerMarker[1:]: ""}.Write(t)
	file := filepath.Join(t.TempDir(), "spec.yaml")
	if err := os.WriteFile(file, []byte("version: 1\ninstance: {hostname: blog}\nnetwork: {interfaces: {eth0: {ipv4: {method: dhcp}}}}\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	var out, errs bytes.Buffer
	e := env(root, appliancetest.NoCommands{TB: t})
	e.Out, e.Err = &out, &errs
	if err := renderCommand().Run(t.Context(), e, &specSettings{Spec: file, Root: root}); err != nil || out.String() != "export HOSTNAME=blog\n" || errs.String() != "" {
		t.Errorf("%v, %q, %q", err, out.String(), errs.String())
	}
}

func TestBootSettings_quoteWhatAShellWouldInterpret(t *testing.T) {
	for _, c := range " \t\n;&|<>()$`\\\"~" {
		var b bootSettings

		b.set("A", "a"+string(c)+"b")

		if want := "export A='a" + string(c) + "b'"; b.lines[0] != want {
			t.Errorf("got %q, want %q", b.lines[0], want)
		}
	}
}
