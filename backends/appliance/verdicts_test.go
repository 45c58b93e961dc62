package appliance

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/parts"
)

const (
	edKey   = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB"
	opsKeys = "users: {ops: {authorized_keys: [" + edKey + "]}}"
)

func opsTree() appliancetest.Tree {
	return appliancetest.Tree{"etc/passwd": "ops:x:1000:1000::/home/ops:/bin/sh\n", "etc/group": "ops:x:1000:\n", "home/ops/.ssh/authorized_keys": edKey + "\n"}
}

// mismatches returns a line for each field that drifted or is unknown.
func mismatches(t *testing.T, spec string, insp observe.Inspector) (lines string) {
	t.Helper()
	for _, x := range targets(appliancetest.ParseSpec(t, "version: 1\n"+spec), insp) {
		if !strings.Contains(spec, x.ID()+":") {
			continue
		}
		for _, f := range drift.Check(t.Context(), x).Before {
			if f.Verdict == drift.Drift || f.Verdict == drift.Unreadable {
				lines += fmt.Sprintf("%s: %s (%s)\n", f.Path, f.Verdict, cmp.Or(f.Reason, f.Note, drift.Text(f.Observed)))
			}
		}
	}
	return strings.ReplaceAll(lines, insp.Root, "")
}

// TestVerdicts covers hosts that are easily misreported as in sync, or as drifted.
func TestVerdicts(t *testing.T) {
	type tree = appliancetest.Tree
	type outputs = appliancetest.Outputs
	const (
		keys, sshd, interfaces, checks = "home/ops/.ssh/authorized_keys", "etc/ssh/sshd_config", "etc/network/interfaces", "etc/monit/conf.d/keel.conf"
		static                         = "auto eth0\niface eth0 inet6 static\n address 2001:db8::1/64\n"
		staticSpec                     = "network: {interfaces: {eth0: {ipv6: {method: static, address: '2001:db8::1/64'}}}}"
		cpu                            = "# written by keel\ncheck system keel_cpu\n if cpu usage "
		cpuSpec                        = "monitor: {enabled: true, checks: {cpu: {warn: 90}}, notify: {webhook: {url: {file: /u}}}}"
		wg                             = "[Interface]\nAddress = fd00::1/64\n[Peer]\nPublicKey = " + peerKey + "\nAllowedIPs = fd00::2/128\n"
		wgSpec                         = "network: {overlay: {wireguard: {interface: wg1, address: 'fd00::1/64', peers: [{public_key: " + peerKey + ", allowed_ips: ['fd00::2/128']}]}}}"
		peer                           = peerKey + "\tfd00::2/128\n"
		allow                          = "host replication all 192.0.2.0/24 trust\n"
		pgSpec                         = "database: {server: {engine: postgresql, role: primary, replication: {allowed_from: [192.0.2.0/24]}}}"
		replicaSpec                    = "database: {server: {engine: mariadb, role: replica, replication: {primary: {host: 192.0.2.1}}}}"
	)
	wgUp := tree{"etc/wireguard/wg1.conf": wg, "sys/class/net/wg1": "directory"}
	wgShow := func(peers string) outputs {
		return outputs{"ip -o addr": "4: wg1 inet6 fd00::1/64 scope global\n", "allowed-ips": peers, "handshakes": peerKey + "\t0\n"}
	}
	pg := func(hba string) tree { return tree{"usr/lib/postgresql/15/bin/postgres": "", "hba": hba} }
	psql := func(stale string) outputs {
		return outputs{"psql": "", "in_recovery": "f\t1\t5432\n", "hba_file_rules": "/hba\t0\t" + stale + "\tpostgres\n"}
	}
	twoServers := tree{"usr/sbin/mariadbd": "", "usr/bin/redis-server": ""}
	mariadb := func(status, grants, variable string) outputs {
		return outputs{"ALL REPLICAS STATUS": status, "REPLICA HOSTS": "", "mysql.user": grants, "VARIABLES": "Variable_name\tValue\n" + variable + "\n"}
	}
	zone := func(content string) tree {
		return tree{"etc/timezone": "Asia/Tokyo\n", "etc/localtime": content, "usr/share/zoneinfo/Asia/Tokyo": "TZif\x001"}
	}
	for _, tt := range []struct {
		name, spec string
		files      tree
		run        command.Runner // nil for an offline root
		want       string         // substring of the mismatches; empty for none
	}{
		{"extra key under a signature name", opsKeys, tree{keys: edKey + "\nrsa-sha2-512 AAAAB3NzaC1yc2EAAAABAw==\n"}, nil, "keys: drift"},
		{"extra key of a future type", opsKeys, tree{keys: edKey + "\nmldsa AAAAB3Nz\n"}, nil, "unrecognized key on line 2"},
		{"AuthorizedKeysCommand", opsKeys, tree{sshd: "AuthorizedKeysCommand /bin/keys\n"}, nil, "keys: unknown"},
		{"AuthorizedKeysCommand none", opsKeys, tree{sshd: "AuthorizedKeysCommand none\n"}, nil, ""},
		{"AllowUsers root", opsKeys, tree{sshd: "AllowUsers root\n"}, nil, "keys: unknown"},
		{"AllowUsers root, AllowUsers o?s@192.0.2.*", opsKeys, tree{sshd: "AllowUsers root\nAllowUsers o?s@192.0.2.*\n"}, nil, ""},
		{"DenyUsers git o*", opsKeys, tree{sshd: "DenyUsers git o*\n"}, nil, "keys: unknown"},
		{"DenyUsers git", opsKeys, tree{sshd: "DenyUsers git\n"}, nil, ""},
		{"AllowGroups sudo", opsKeys, tree{sshd: "AllowGroups sudo\n"}, nil, "keys: unknown"},
		{"AllowGroups ops", opsKeys, tree{sshd: "AllowGroups ops\n"}, nil, ""},
		{"DenyGroups ops", opsKeys, tree{sshd: "DenyGroups ops\n"}, nil, "keys: unknown"},
		{"AllowUsers ops, Match User ops, AllowUsers git", opsKeys, tree{sshd: "AllowUsers ops\nMatch User ops\nAllowUsers git\n"}, nil, "keys: unknown"},
		{"Match User git, DenyUsers *", opsKeys, tree{sshd: "Match User git\nDenyUsers *\n"}, nil, ""},
		{"Match Address ::1, DenyUsers ops", opsKeys, tree{sshd: "Match Address ::1\nDenyUsers ops\n"}, nil, "keys: unknown"},
		{"PubkeyAuthentication no", opsKeys, tree{sshd: "PubkeyAuthentication no\n"}, nil, "keys: unknown"},
		{"AuthenticationMethods password", opsKeys, tree{sshd: "AuthenticationMethods password\n"}, nil, "keys: unknown"},
		{"AuthenticationMethods publickey,password", opsKeys, tree{sshd: "AuthenticationMethods publickey,password\n"}, nil, ""},
		{"PermitRootLogin no", opsKeys, tree{sshd: "PermitRootLogin no\n"}, nil, ""},
		{"allowed by a supplementary group", opsKeys, tree{sshd: "AllowGroups sudo\n", "etc/group": "sudo:x:27:ops\n"}, nil, ""},
		{"PermitRootLogin no for UID 0", opsKeys, tree{sshd: "PermitRootLogin no\n", "etc/passwd": "ops:x:0:0::/home/ops:/bin/sh\n"}, nil, "PermitRootLogin"},
		{"revoked keys of a denied user", "users: {ops: {authorized_keys: []}}", tree{sshd: "DenyUsers ops\n"}, nil, "keys: drift"},
		{"invalid sshd_config", opsKeys, tree{sshd: "UsePAM maybe\n"}, nil, "on line 1"},
		{"global keyword in a Match block", opsKeys, tree{sshd: "Match User git\nPort 22\n"}, nil, "on line 2"},
		{"new keyword that sshd accepts", opsKeys, tree{sshd: "Future yes\n", "run/sshd": "directory"}, outputs{"sshd -t": ""}, ""},
		{"value that sshd rejects", opsKeys, tree{sshd: "Ciphers rot13\n", "run/sshd": "directory"}, outputs{}, "sshd -t exited 1"},
		{"space in a member list", "users: {ops: {groups: []}}", tree{"etc/group": "sudo:x:27:root, ops\n"}, nil, "groups: drift (sudo)"},
		{"CRLF in passwd", "users: {ops: {shell: /bin/sh}}", tree{"etc/passwd": "ops:x:1:1::/:/bin/sh\r\n"}, nil, "shell: unknown"},
		{"typo in another stanza", staticSpec, tree{interfaces: static + "iface eth1 inet statik\n"}, nil, "method: unknown (/etc/network/interfaces line 4: "},
		{"static disables SLAAC", strings.Replace(staticSpec, "static", "static, slaac: true", 1), tree{interfaces: static}, nil, "slaac: drift (false)"},
		{"autoconf enables SLAAC", strings.Replace(staticSpec, "static", "static, slaac: true", 1), tree{interfaces: static + " autoconf 1\n"}, nil, ""},
		{"tunnel beside another stanza", staticSpec, tree{interfaces: static + "iface eth0 inet6 v4tunnel\n"}, nil, ""},
		{"method none", "network: {interfaces: {eth0: {ipv4: {method: none}}}}", tree{interfaces: static}, nil, ""},
		{"method none with a stanza", "network: {interfaces: {eth0: {ipv6: {method: none}}}}", tree{interfaces: static}, nil, "drift (static)"},
		{"IPv4 name server first", "network: {nameservers: [192.0.2.53, '2001:db8::53']}", tree{"etc/resolv.conf": "nameserver 192.0.2.53\nnameserver 2001:db8::53\n"}, nil, ""},
		{"running address", staticSpec, tree{interfaces: static}, outputs{"ip -o addr": "2: eth0 inet6 2001:db8::9/64 scope global\n"}, "address: drift (2001:db8::9/64)"},
		{"running host name", "instance: {hostname: blog}", tree{"etc/hostname": "blog\n", "proc/sys/kernel/hostname": "shop\n"}, outputs{}, "drift (shop)"},
		{"second WireGuard interface, down", wgSpec, tree{"etc/wireguard/wg0.conf": "", "etc/wireguard/wg1.conf": wg}, outputs{}, ""},
		{"idle peer", wgSpec, wgUp, wgShow(peer), ""},
		{"peer removed at run time", wgSpec, wgUp, wgShow(""), "allowed_ips: drift"},
		{"peer added at run time", wgSpec, wgUp, wgShow(peer + "X" + peer[1:]), "unconfigured_peers: drift (X"},
		{"inverted Monit test", cpuSpec, tree{checks: cpu + "< 90% then alert\n"}, nil, "warn: drift (cpu < 90)"},
		{"Monit operator as a word", cpuSpec, tree{checks: cpu + "gt 90%" + monitAlert("cpu")}, nil, ""},
		{"copy of the zone", "locale: {timezone: Asia/Tokyo}", zone("TZif\x001"), nil, ""},
		{"copy of another zone", "locale: {timezone: Asia/Tokyo}", zone("TZif\x002"), nil, "timezone: drift"},
		{"link to a missing zone", "locale: {timezone: Asia/Seoul}", zone("-> /usr/share/zoneinfo/Asia/Seoul"), nil, "drift (UTC)"},
		{"second recipient", "security: {alerts: a@example.org}", tree{"etc/aliases": "root: a@example.org, b@example.net\n"}, nil, "drift (a@example.org, b@example.net)"},
		{"no aliases file", "security: {alerts: skip}", nil, nil, ""},
		{"reject first", pgSpec, pg("host replication all 0.0.0.0/0 reject\n" + allow), psql("f"), "allowed_from: drift"},
		{"partial reject", pgSpec, pg("host replication all 192.0.2.7/32 reject\n" + allow), psql("f"), "allowed_from: unknown"},
		{"reject last", pgSpec, pg(allow + "host replication all all reject\n"), psql("f"), ""},
		{"pg_hba.conf not reloaded", pgSpec, pg(allow), psql("t"), "pg_reload_conf"},
		{"MariaDB beside Redis", replicaSpec, twoServers, mariadb("Master_Host: 192.0.2.1", "", "read_only\tON"), ""},
		{"other primary", replicaSpec, twoServers, mariadb("Master_Host: 192.0.2.9", "", "read_only\tON"), "host: drift"},
		{"no read_only", replicaSpec, twoServers, mariadb("Master_Host: 192.0.2.1", "", "port\t1"), "read_only: unknown"},
		{"promoted replica", replicaSpec, twoServers, mariadb("", "Host\n%\n", "read_only\tOFF"), "Demotion is an operator action)"},
		{"demoted primary", "database: {server: {engine: mariadb, role: primary}}", twoServers, mariadb("Master_Host: ::2", "", "read_only\tON"), "Promotion is an operator action)"},
		{"offline server", replicaSpec, twoServers, nil, "engine: unknown"},
		{"localhost and a default port", "database: {client: {engine: mariadb, primary: {host: '::1', port: 3306}}}", tree{"var/www/wp-config.php": "define('DB_HOST', 'localhost');"}, nil, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			files := opsTree()
			maps.Copy(files, tt.files)
			got := mismatches(t, tt.spec, appliancetest.HostAt(t, files.Write(t), tt.run))
			if !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestVerdicts_keyPermissions(t *testing.T) {
	parts.Need(t, "root")
	for _, tt := range []struct {
		dir, file os.FileMode
		same      bool
	}{{0o755, 0o644, true}, {0o755, 0o666, false}, {0o775, 0o644, false}, {0o700, 0o644, false}} {
		root := opsTree().Write(t)
		home := root + "/home/ops" // .ssh stays owned by root
		if err := errors.Join(os.Chown(home, 1000, 1000), os.Chmod(home+"/.ssh", tt.dir), os.Chmod(home+"/.ssh/authorized_keys", tt.file)); err != nil {
			t.Fatal(err)
		}
		if got := mismatches(t, opsKeys, appliancetest.HostAt(t, root, nil)); (got == "") != tt.same || strings.Contains(got, "unknown") {
			t.Errorf("%+v: %s", tt, got)
		}
	}
}
