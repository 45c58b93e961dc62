package appliance

import (
	"maps"
	"strings"
	"testing"
	"time"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/contract"
)

// fullHost returns a running host, and a document that declares every section as the
// host is.
func fullHost(t *testing.T) (root, spec string, run appliancetest.Outputs) {
	t.Helper()
	files, spec := fixture(t, "appliance-full")
	overlay, network := fixture(t, "wireguard-same")
	monitored, monitor := fixture(t, "monitor-same")
	files["usr/share/keel/appliances/core.yaml"] = "{manifest_version: 1, kind: appliance, name: core, title: a, summary: b, base: none}"
	maps.Copy(files, overlay)
	maps.Copy(files, monitored)
	replace := func(name, old, now string) {
		if !strings.Contains(files[name], old) {
			t.Fatalf("%s has no %q", name, old)
		}
		files[name] = strings.Replace(files[name], old, now, 1)
	}
	replace("etc/hosts", "blog.example.org ", "")
	replace("etc/network/interfaces", "allow-hotplug eth1\niface eth1 inet6 auto", "auto eth1\niface eth1 inet6 dhcp")
	files["sys/class/net/wg0"], files["usr/share/zoneinfo/Europe/Lisbon"] = "directory", "TZif"
	files["etc/nsswitch.conf"], files["usr/sbin/mariadbd"] = "hosts: files\n", ""

	_, network, _ = strings.Cut(network, "network:\n")
	_, monitor, _ = strings.Cut(monitor, "monitor:\n")
	spec = strings.Replace(spec, "  interfaces:\n", network+"  interfaces:\n    eth1: {ipv6: {method: auto}}\n", 1) + "monitor:\n" + monitor + `
database: {server: {engine: mariadb, role: replica, listen: ["::1"], replication: {primary: {host: 192.0.2.1}}}}
secrets: {root_password: {file: /etc/keel/secrets/root_password}}
app: {email: ops@example.org}
first_login_wizard: false
preseed: {AUTOGROW: ONCE}
appliance: {name: core}
installation: {mode: cloud_advanced}
overlays: {installer: enabled}
firewall: {enabled: true}
cloud: {api_key: skip}
`
	for _, section := range apispec.Sections() {
		if !strings.Contains(spec, "\n"+section+":") {
			t.Fatalf("the document has no section %s", section)
		}
	}
	return files.Write(t), spec, appliancetest.Outputs{
		"hostname -f": "blog.example.org\n",
		"ip -6 addr":  "3: eth1: <UP> mtu 1500\n    inet6 2001:db8::1/64 scope global dynamic mngtmpaddr\n",
		"ip -o addr":  "2: eth0 inet6 2001:db8:1::10/64 scope global\n4: wg0 inet6 fd7a:11c2:90::1/64 scope global\n4: wg0 inet 10.8.0.1/24 scope global\n",
		"route show":  "default via fe80::1 dev eth0 metric 1024\n",
		"listen-port": "51820\n",
		"allowed-ips": peerKey + "\tfd7a:11c2:90::2/128 10.8.0.2/32\nxTIBA5rboUvnH4htodjb6e697QjLERt1NAB4mZqp8Dg=\tfd7a:11c2:90::3/128\n",
		"ss -lntH":    "LISTEN 0 80 [::1]:3306 [::]:*\n",

		"REPLICAS STATUS": "*** 1. row ***\n  Master_Host: 192.0.2.1\n  Master_Port: 3306\n", "REPLICA HOSTS": "",
		"VARIABLES": "Variable_name\tValue\nport\t3306\nread_only\tON\nwsrep_on\tOFF\n", "mysql.user": "",
	}
}

// TestTargets_brokenCommands: a field that depends on a broken command is unknown, and nothing
// drifts.
func TestTargets_brokenCommands(t *testing.T) {
	root, spec, run := fullHost(t)
	check := func(run command.Runner) drift.Report {
		var all drift.Report
		for _, x := range targets(appliancetest.ParseSpec(t, spec), observe.Inspector{Root: root, Live: true, Run: run, Now: func() time.Time { return appliancetest.Today }}) {
			all = append(all, drift.Check(t.Context(), x).Before...)
		}
		return all
	}
	if r := check(run); r.Count(drift.Drift)+r.Count(drift.Unreadable) > 0 {
		t.Fatalf("with right responses:\n%s", formatReport(r, root))
	}
	const role = "database.server.role"
	depends := map[string]string{
		"hostname -f": "instance.fqdn", "ip -6 addr": "network.interfaces.eth1.ipv6.method",
		"ip -o addr": "network.interfaces.eth0.ipv6.address", "route show": "network.interfaces.eth0.ipv6.gateway",
		"listen-port": "network.overlay.wireguard.listen_port", "allowed-ips": peerKey + ".allowed_ips",
		"ss -lntH": "database.server.listen", "REPLICAS STATUS": role, "REPLICA HOSTS": role, "VARIABLES": role, "mysql.user": role,
	}
	for what := range run {
		for how, with := range appliancetest.Faults() {
			r := check(appliancetest.FaultyRunner{Outputs: run, Command: what, Fault: with})
			if r.Count(drift.Drift) > 0 || !strings.Contains(verdicts(r), depends[what]+" unknown\n") {
				t.Errorf("%s %s, and %s is not unknown, or something drifts:\n%s", what, how, depends[what], formatReport(r, root))
			}
		}
	}
}

// TestTargets_contractOfAllSections runs the contract on a host whose commands work, and
// with all of them broken.
func TestTargets_contractOfAllSections(t *testing.T) {
	root, spec, run := fullHost(t)
	check := func(name string, run command.Runner) {
		t.Run(name, func(t *testing.T) {
			contract.Target(t, contract.Targets{Root: root, Run: run, New: func(t testing.TB, run command.Runner) []drift.Target {
				return targets(appliancetest.ParseSpec(t, spec), observe.Inspector{Root: root, Live: true, Run: run, Now: func() time.Time { return appliancetest.Today }})
			}})
		})
	}
	check("all work", run)
	for how, with := range appliancetest.Faults() {
		check("each "+how, appliancetest.FaultyRunner{Outputs: run, Command: "", Fault: with})
	}
}

const peerKey = "mJ0e0M1Yp5yqkq6l6sZbY3bD7xkQvU1Wk0o3g5y2n3M="
