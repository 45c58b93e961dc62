package appliance

import (
	"os"
	"strings"
	"testing"
)

const (
	userData = `#cloud-config
hostname: acme
fqdn: acme.corp.example
manage_etc_hosts: true
timezone: Europe/Lisbon
locale: false
ssh_genkeytypes: [ed25519]
growpart: {mode: "off"}
resize_rootfs: false
ssh_authorized_keys: [KEY]
`
	networkConfig = `version: 2
ethernets:
  eth0:
    match: {macaddress: "02:00:00:00:00:01"}
    set-name: eth0
    accept-ra: false
    addresses: [192.0.2.1/24, "2001:db8::1/64"]
    routes: [{to: default, via: 192.0.2.254}]
`
)

// TestCloudImage boots a host that the real cloud-init and netplan set up.
func TestCloudImage(t *testing.T) {
	t.Parallel()

	// The first boot is without cloud-init, because the host has no interface yet.
	h := bootRoot(t, "cloud-root", `touch etc/cloud/cloud-init.disabled
		echo 'datasource_list: [NoCloud]' >etc/cloud/cloud.cfg.d/99-test.cfg
		echo 'nameserver 192.0.2.254' >etc/resolv.conf
		ln -s /dev/null etc/systemd/system/systemd-networkd-wait-online.service
		# netplan matches the permanent MAC address, which a veth device lacks.
		mkdir etc/systemd/network/10-netplan-eth0.network.d
		printf '[Match]\nPermanentMACAddress=\n' >etc/systemd/network/10-netplan-eth0.network.d/veth.conf
		mkdir -p var/lib/cloud/seed/nocloud`)

	seed := map[string]string{
		"meta-data":      "instance-id: one\n",
		"user-data":      strings.Replace(userData, "KEY", h.observer.Key(), 1),
		"network-config": networkConfig,
	}
	for name, text := range seed {
		h.must(os.WriteFile(h.Root()+"/var/lib/cloud/seed/nocloud/"+name, []byte(text), 0o600))
	}

	reboot := func() {
		t.Helper()
		h.must(h.Reboot(t.Context()))
		h.await("ip addr | grep 2001:db8::1/64")
	}

	h.expect("rm /etc/cloud/cloud-init.disabled", 0)
	reboot()
	h.must(h.administer("debian"))

	h.expect("keel inspect --output-file /etc/keel/instance.yaml; cat /etc/keel/instance.yaml; keel diff", 0,
		"Please login as the user", "network.interfaces.eth0.ipv6.address: same")
	reboot()
	h.expect("keel diff", 0)

	const netplan = "/etc/netplan/50-cloud-init.yaml"

	edits := []struct {
		file   string
		script string
		field  string
	}{
		{"/etc/hostname", "s/acme/shop/", "instance.hostname"},
		{"/etc/hosts", "s/acme.corp/acme.shop/", "instance.fqdn"},
		{netplan, `s,192.0.2.1/24,192.0.2.2/24,`, "network.interfaces.eth0.ipv4.address"},
		{netplan, `s,192.0.2.254,192.0.2.253,`, "network.interfaces.eth0.ipv4.gateway"},
		{netplan, `s,192.0.2.1/24,2001:db8::1/64,; s,^\( *\)accept-ra: false,&\n\1dhcp4: true,`, "network.interfaces.eth0.ipv4.method"},
		{netplan, `s,2001:db8::1/,2001:db8::2/,`, "network.interfaces.eth0.ipv6.address"},
		{netplan, `s,accept-ra: false,accept-ra: true,`, "network.interfaces.eth0.ipv6.slaac"},
		{"/etc/resolv.conf", "s/254/253/", "network.nameservers"},
		{"/etc/passwd", "/^debian/s/bash/sh/", "users.debian.shell"},
		{"/etc/group", "/^adm:/s/debian//", "users.debian.groups"},
		{"/home/debian/.ssh/authorized_keys", "$a " + otherKey, "users.debian.authorized_keys"},
		{"/root/.ssh/authorized_keys", "$a " + otherKey, "users.root.authorized_keys"},
		{"/root/.ssh/authorized_keys", "s/sleep 10/sh/", "users.root.authorized_keys"},
	}
	for _, edit := range edits {
		h.expect("cp "+edit.file+" /before; sed -i '"+edit.script+"' "+edit.file+"; keel diff", 14, edit.field+": drift")
		h.expect("cat /before >"+edit.file, 0)
	}

	h.expect("ln -sf /usr/share/zoneinfo/Asia/Tokyo /etc/localtime; keel diff", 14, "locale.timezone: drift")
	h.expect("rm /root/.ssh/authorized_keys", 0)
	h.converge()

	h.expect("sed -i s/:00:01/:00:09/ "+netplan+"; keel diff", 13, "no interface has the MAC address")
	h.expect("sed -i s/:00:09/:00:01/ "+netplan, 0)

	// The remedy that apply names must make the change survive a boot.
	h.declare("instance: {fqdn: acme.shop.example}")
	h.expect(apply, 16, "cloud-init rewrites /etc/hosts at each boot", "remove update_etc_hosts")
	h.expect("sed -i '/update.etc.hosts/d' /etc/cloud/cloud.cfg", 0)
	h.converge()
	reboot()
	h.expect("keel diff", 0)
}
