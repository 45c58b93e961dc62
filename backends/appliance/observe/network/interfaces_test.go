package network

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestReadInterfaces(t *testing.T) {
	appliancetest.RunReaderCases(t, ReadInterfaces, []appliancetest.ReaderCase{
		{"both families", appliancetest.Tree{
			"etc/network/interfaces":        "auto lo\niface lo inet loopback\nsource interfaces.d/*\n",
			"etc/network/interfaces.d/eth0": "auto eth0\niface eth0 inet6 static\n address 2001:DB8:1::10/64\n gateway fe80::1\niface eth0 inet static\n address 192.0.2.10\n netmask 255.255.255.0\n",
		}, `network.interfaces.eth0.ipv6.method static
network.interfaces.eth0.ipv6.address 2001:db8:1::10/64
network.interfaces.eth0.ipv6.gateway fe80::1
network.interfaces.eth0.ipv6.slaac false
network.interfaces.eth0.ipv4.method static
network.interfaces.eth0.ipv4.address 192.0.2.10/24
`},
		{"DHCPv6 or SLAAC, without a lease", appliancetest.Tree{"etc/network/interfaces": "auto eth0\niface eth0 inet6 dhcp\n"},
			"network.interfaces.eth0.ipv6.method ? ROOT/etc/network/interfaces: inet6 dhcp of eth0 can mean DHCPv6 or SLAAC; ip -6 addr show not run: the root is not the live system; no lease in ROOT/var/lib/dhcpcd/*.lease6 or ROOT/var/lib/dhcp/dhclient6*.leases\n"},
		{"DHCPv6 with a lease", appliancetest.Tree{"etc/network/interfaces": "auto eth0\niface eth0 inet6 dhcp\n", "var/lib/dhcp/dhclient6.eth0.leases": "lease"}, "network.interfaces.eth0.ipv6.method dhcp\n"},
		{"the lease of another interface, and an empty one", appliancetest.Tree{
			"etc/network/interfaces":             "auto eth0\niface eth0 inet6 auto\niface eth0 inet ppp\n",
			"var/lib/dhcp/dhclient6.eth1.leases": "lease", "var/lib/dhcpcd/eth0.lease6": "",
		}, "network.interfaces.eth0.ipv6.method auto\nnetwork.interfaces.eth0.ipv4 ? method ppp in ROOT/etc/network/interfaces has no spec equivalent\n"},
		{"interfaces.d is there, and nothing includes it", appliancetest.Tree{
			"etc/network/interfaces": "auto eth0\niface eth0 inet static\n  address 192.0.2.10/24\n", "etc/network/interfaces.d/eth0": "iface eth0 inet dhcp\n",
		}, "network.interfaces.eth0.ipv4.method static\nnetwork.interfaces.eth0.ipv4.address 192.0.2.10/24\n"},
		{"never brought up", appliancetest.Tree{"etc/network/interfaces": "iface eth0 inet dhcp\n"}, "network.interfaces.eth0.ipv4 ? ROOT/etc/network/interfaces configures eth0, but does not bring it up at boot: add the line auto eth0\n"},
		{"brought up by another program", appliancetest.Tree{"etc/network/interfaces": "iface eth0 inet manual\n"}, "network.interfaces.eth0.ipv4.method manual\n"},
		{"no stanza", appliancetest.Tree{"etc/network/interfaces": "auto lo\niface lo inet loopback\n"}, "network.interfaces ? ROOT/etc/network/interfaces has no interface stanza besides lo\n"},
		{"no file", appliancetest.Tree{"etc/x": ""}, "network.interfaces ? ROOT/etc/network/interfaces not present\n"},
		{"a source that names itself", appliancetest.Tree{"etc/network/interfaces": "source interfaces\n"}, "network.interfaces ? ROOT/etc/network/interfaces is part of an include loop, or too many files are included\n"},
		{"networkd", appliancetest.Tree{
			"etc/systemd/network/10-a.network":              "[Match]\nName=eth0\n[Network]\nDHCP=ipv4\n",
			"usr/lib/systemd/network/10-a.network.d/x.conf": "[Network]\nIPv6AcceptRA=no\n",
			"etc/systemd/network/20-b.network":              "[Match]\nName=eth0 eth1\n[Network]\nAddress=192.0.2.9/24\n",
			"etc/systemd/network/30-c.network":              "-> /dev/null",
		}, "network.interfaces.eth0.ipv4.method dhcp\nnetwork.interfaces.eth1.ipv6.method auto\nnetwork.interfaces.eth1.ipv4.method static\nnetwork.interfaces.eth1.ipv4.address 192.0.2.9/24\n"},
		{"networkd by pattern", appliancetest.Tree{"etc/systemd/network/a.network": "[Match]\nName=en*\n[Network]\nDHCP=yes\n"},
			"network.interfaces ? ROOT/etc/systemd/network/a.network configures the interfaces that match en*, which can only be determined on the live system\n"},
		{"NetworkManager beside ifupdown", appliancetest.Tree{
			"etc/NetworkManager/system-connections/x.nmconnection": "psk=hunter2", "sbin/ifup": "", "etc/network/interfaces": "auto eth0\niface eth0 inet dhcp\n",
		}, "network.interfaces ? ROOT/etc/NetworkManager/system-connections/x.nmconnection has no connection type\nnetwork.interfaces.eth0.ipv4.method dhcp\n"},
		{"a leftover file of ifupdown", appliancetest.Tree{"etc/netplan/a.yaml": "network: {ethernets: {ens3: {dhcp4: true, accept-ra: no}}}", "etc/network/interfaces": "auto eth0\niface eth0 inet dhcp\n"},
			"network.interfaces.ens3.ipv4.method dhcp\n"},
	})
	appliancetest.RunReaderCases(t, ReadManagedBy, []appliancetest.ReaderCase{
		{"file", appliancetest.Tree{"etc/network/interfaces": "auto eth0\niface eth0 inet dhcp\n"}, "network.managed_by file\n"},
		{"host", appliancetest.Tree{"etc/network/interfaces": "auto eth0\niface eth0 inet dhcp\n", "var/lib/turnkey-info/inithooks.service/lxc": ""}, "network.managed_by host\n"},
		{"unknown", appliancetest.Tree{"etc/x": ""}, "network.managed_by ? ROOT/etc/network/interfaces not present\n"},
	})
}

func TestReadInterfaces_live(t *testing.T) {
	root := appliancetest.Tree{
		"etc/network/interfaces": "auto eth0\nallow-hotplug eth1\niface eth0 inet6 dhcp\niface eth1 inet dhcp\n",
		"sys/class/net/eth0/x":   "", "sys/class/net/eth2/x": "",
	}.Write(t)
	run := appliancetest.Outputs{"ip -6 addr show": `1: lo: <LOOPBACK,UP> mtu 65536
    inet6 ::1/128 scope host noprefixroute
2: eth0@if7: <BROADCAST,UP> mtu 1500
    inet6 fe80::1/64 scope link
    inet6 2001:db8::5/64 scope global dynamic mngtmpaddr noprefixroute
`}
	got := appliancetest.FormatReadings(root, ReadInterfaces(t.Context(), appliancetest.HostAt(t, root, run)))
	want := "network.interfaces.eth0.ipv6.method auto\nnetwork.interfaces.eth1 ? ROOT/etc/network/interfaces configures eth1 as a hotplug interface, and the device is not present\n"
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func TestReadManagedBy_inAContainerWithoutTheVendorsMarker(t *testing.T) {
	root := appliancetest.Tree{
		"etc/network/interfaces": "auto eth0\niface eth0 inet dhcp\n",
		"run/systemd/container":  "lxc\n",
	}.Write(t)

	for declared, want := range map[string]string{"{}": "host", "{managed_by: host}": "host", "{managed_by: file}": "file"} {
		insp := appliancetest.HostAt(t, root, nil)
		insp.Spec = appliancetest.ParseSpec(t, "version: 1\nnetwork: "+declared)

		if got := ReadManagedBy(t.Context(), insp)[0].Value; got != want {
			t.Errorf("with network: %s, got %v, want %s", declared, got, want)
		}
	}
}
