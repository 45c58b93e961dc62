package network

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/test/support/appliancetest"
)

const (
	cloudNetplan = "etc/netplan/50-cloud-init.yaml"
	wired        = "etc/NetworkManager/system-connections/wired.nmconnection"
)

func TestReadInterfaces_profiles(t *testing.T) {
	appliancetest.RunReaderCases(t, ReadInterfaces, []appliancetest.ReaderCase{
		{
			"as cloud-init writes it",
			appliancetest.Tree{
				cloudNetplan: `network: {version: 2, ethernets: {id0: {dhcp4: true, match: {macaddress: "02:00:00:00:00:01"}, set-name: ens3}}}`,
			},
			"network.interfaces.ens3.ipv6.method auto\nnetwork.interfaces.ens3.ipv4.method dhcp\n",
		},
		{
			"a later file overrides an earlier one, and what was rendered does not count",
			appliancetest.Tree{
				cloudNetplan: "network: {ethernets: {eth0: {dhcp4: true, link-local: []}}}",
				"etc/netplan/60-static.yaml": "network: {ethernets: {eth0: {dhcp4: no, addresses: [192.0.2.1/24], " +
					"routes: [{to: 10.0.0.0/8, via: 192.0.2.9}, {to: default, via: 192.0.2.254}]}}}",
				"run/systemd/network/10-netplan-eth0.network": "[Match]\nName=eth0\n[Network]\nDHCP=yes\n",
			},
			`network.interfaces.eth0.ipv4.method static
network.interfaces.eth0.ipv4.address 192.0.2.1/24
network.interfaces.eth0.ipv4.gateway 192.0.2.254
`,
		},
		{
			"the port of a bond",
			appliancetest.Tree{cloudNetplan: "network: {ethernets: {eth0: {}}, bonds: {bond0: {interfaces: [eth0], dhcp6: true}}}"},
			"network.interfaces.bond0.ipv6.method dhcp\n",
		},
		{
			"a misspelled key",
			appliancetest.Tree{cloudNetplan: "network: {ethernets: {eth0: {dhcp4: true}, eth1: {dhcp: true}}}"},
			"network.interfaces ? ROOT/" + cloudNetplan + ": eth1 has the key dhcp, which netplan rejects\n",
		},
		{
			"invalid YAML",
			appliancetest.Tree{cloudNetplan: "password: hunter2"},
			"network.interfaces ? ROOT/" + cloudNetplan + " is not valid YAML with a mapping under network\n",
		},
		{
			"a keyfile",
			appliancetest.Tree{
				wired: "[connection]\nid=wired\ntype=ethernet\ninterface-name=eth0\n" +
					"[ipv4]\nmethod=manual\naddress1=192.0.2.1/24,192.0.2.254\n[ipv6]\nmethod=disabled\n",
				wired + "2": "[connection]\nid=spare\ntype=ethernet\ninterface-name=eth0\nautoconnect-priority=-1\n",
				wired + "3": "[connection]\nid=off\ntype=ethernet\ninterface-name=eth1\nautoconnect=false\n",
			},
			`network.interfaces.eth0.ipv4.method static
network.interfaces.eth0.ipv4.address 192.0.2.1/24
network.interfaces.eth0.ipv4.gateway 192.0.2.254
`,
		},
		{
			"two keyfiles for one interface",
			appliancetest.Tree{
				wired:       "[connection]\nid=a\ntype=ethernet\ninterface-name=eth0\n",
				wired + "2": "[connection]\nid=b\ntype=ethernet\ninterface-name=eth0\n",
			},
			"network.interfaces ? the profiles a and b both configure eth0\n",
		},
	})
}

func TestReadInterfaces_matchesTheMACAddress(t *testing.T) {
	root := appliancetest.Tree{
		cloudNetplan:                 `network: {ethernets: {uplink: {dhcp4: true, link-local: [], match: {macaddress: "02:00:00:00:00:0A"}}}}`,
		"sys/class/net/ens3/address": "02:00:00:00:00:01\n",
		"sys/class/net/ens4/address": "02:00:00:00:00:0a\n",
	}.Write(t)

	got := ReadInterfaces(t.Context(), appliancetest.HostAt(t, root, appliancetest.Outputs{}))
	if diff := cmp.Diff("network.interfaces.ens4.ipv4.method dhcp\n", appliancetest.FormatReadings(root, got)); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func TestReadNameservers_editedNetplan(t *testing.T) {
	root := appliancetest.Tree{
		cloudNetplan:                      "network: {ethernets: {eth0: {addresses: [192.0.2.1/24], nameservers: {addresses: [192.0.2.54]}}}}",
		"etc/resolv.conf":                 "-> /run/systemd/resolve/resolv.conf",
		"run/systemd/resolve/resolv.conf": "nameserver 192.0.2.53\n",
	}.Write(t)

	got := ReadNameservers(t.Context(), appliancetest.HostAt(t, root, appliancetest.Outputs{}))[0]
	if !cmp.Equal(got.Value, []string{"192.0.2.54"}) || !cmp.Equal(got.Running.Value, []string{"192.0.2.53"}) {
		t.Errorf("configured %v, running %v", got.Value, got.Running.Value)
	}
}
