package appliance

import (
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/test/support/machine"
)

// A format is a configuration file together with the program that really reads it.
type format struct {
	name, path, valid string
	header            string // not mutated
	spec              string // in sync with valid
	// oracle is a script that prints what the real program makes of the declared fields.
	oracle string
	extra  []string // lines that mutations insert
	live   bool
}

func formats(key, foreignKey string) []format {
	const login = `for k in own foreign; do ssh -F none -i /$k -o BatchMode=yes -o StrictHostKeyChecking=no -o KexAlgorithms=curve25519-sha256 \
		-o ProxyCommand='/usr/sbin/sshd -i -o UsePAM=no' ops@x echo $k </dev/null; done`
	keys := "users: {ops: {authorized_keys: ['no-pty " + key + "']}}"
	return []format{{
		name: "ifquery", path: "/etc/network/interfaces",
		valid:  "auto lo eth0\niface lo inet loopback\n# uplink\niface eth0 inet static\n  address 192.0.2.10/24\n  gateway 192.0.2.1\nallow-hotplug eth1\niface eth1 inet dhcp\n  metric 5\n",
		spec:   "network: {interfaces: {eth0: {ipv4: {method: static, address: 192.0.2.10/24, gateway: 192.0.2.1}}}}",
		oracle: `ifquery --list | grep -x eth0 | uniq; ifquery eth0 | grep -E '^(address|netmask|gateway):' | sort -u`,
		extra:  []string{"iface eth2 inet statik", "  netmask 255.255.0.0", "  mtu", "iface eth2 inet6 auto", "source /none/*", "mapping eth2", "iface eth2 inherits eth9"},
	}, {
		name: "getent", path: "/etc/passwd",
		valid: "root:x:0:0:root:/root:/bin/sh\nops:x:1000:1000:Ops,,,:/home/ops:/bin/bash\n",
		spec:  "users: {ops: {shell: /bin/bash}}", oracle: "getent passwd ops | cut -d: -f7-",
		extra: []string{"ops:x:1:1::/:/bin/false", "ops:x:1:1", "ops:x::1::/:/bin/sh", " ops:x:+1:1::/:/bin/sh", "# comment"},
	}, {
		name: "id", path: "/etc/group",
		valid: "adm:x:4:root,ops\nsudo:x:27:root\nstaff:x:50:ops,root\n",
		spec:  "users: {ops: {groups: [adm, staff]}}", oracle: `id -Gn ops | tr ' ' '\n' | sort -u`,
		extra: []string{"sudo:x:27:root, ops", "#disk:x:6:ops", "alias:x:4:", "video:x:44:ops ", "tape:x::ops", "# comment"},
	}, {
		name: "sshd keys", path: "/home/ops/.ssh/authorized_keys", spec: keys, oracle: login,
		valid: "# laptop\nno-pty " + key + "\n#" + foreignKey + "\n",
		extra: []string{foreignKey, strings.Replace(foreignKey, "ssh-rsa", "rsa-sha2-512", 1), strings.Replace(foreignKey, "ssh-rsa", "RSA", 1), "not a key"},
	}, {
		name: "sshd config", path: "/etc/ssh/sshd_config", spec: keys, oracle: login,
		valid: "Port 22\nPermitRootLogin no\n#PubkeyAuthentication no\nAuthorizedKeysFile .ssh/authorized_keys\nX11Forwarding yes\n",
		extra: []string{"AuthorizedKeysFile /foreign.pub", "AuthorizedKeysFile .ssh/authorized_keys2", "AuthorizedKeysCommand /bin/cat /foreign.pub\nAuthorizedKeysCommandUser root", "StrictModes no", "AllowUsers root", "AllowGroups o*", "DenyUsers o?s", "DenyGroups ops", "Match User ops"},
	}, {
		name: "monit", header: "# written by keel\n", path: "/etc/monit/conf.d/keel.conf",
		valid:  "check filesystem keel_disk_warn_root with path /\n  if space usage > 80%" + monitAlert("disk --path /") + "check system keel_cpu\n  if cpu usage > 90% for 5 cycles" + monitAlert("cpu"),
		spec:   "monitor: {enabled: true, checks: {disk: {warn: 80}, cpu: {warn: 90, for_minutes: 10}}, notify: {webhook: {url: {file: /u}}}}",
		oracle: `monit -t >/dev/null && monit -vt | sed -n 's/ then .*//p; /Every/p' | grep -E 'usage|Every' | sort -u`,
		extra:  []string{"if cpu usage < 90% then alert", "every 9 cycles", "if space usage gt 80% then alert", "set daemon 5", "# comment"},
	}, {
		name: "postalias", path: "/etc/aliases",
		valid:  "# aliases\npostmaster: root\nroot: ops@example.org\nabuse: postmaster,\n  nobody\n",
		spec:   "security: {alerts: ops@example.org}",
		oracle: `postalias /etc/aliases && postalias -q root /etc/aliases | tr 'A-Z, ' 'a-z\n\n' | grep @ | sort -u`,
		extra:  []string{"root: x@example.net", "  x@example.net", "  ,x@example.net", `"root": x@example.net`, "root (me): x@example.net", "www: root"},
	}, {
		name: "postgresql", path: "/etc/hba", live: true,
		valid: "host all all 192.0.2.0/24 md5\n#host replication all all reject\nhost replication all 192.0.2.0/24 trust\n",
		spec:  "database: {server: {engine: postgresql, role: primary, replication: {allowed_from: [192.0.2.0/24]}}}",
		// An invalid file leaves the old rules loaded, so the oracle also counts errors.
		oracle: `{ echo local all all trust; cat /etc/hba; } >$(echo /etc/postgresql/*/main/pg_hba.conf)
			psql -U postgres -Atc 'SELECT pg_reload_conf(), count(error) FROM pg_hba_file_rules'
			for a in 192.0.2.1 198.51.100.1; do psql -w "host=$a user=postgres replication=true sslmode=disable" -Atc 'SHOW port'; echo $?; done`,
		extra: []string{"host replication all 192.0.2.1/32 reject", "host replication all all trust", "host all all all reject", `host "replication" all all reject`, "host replication nobody all trust"},
	}}
}

// mutate makes one random edit of the kind that people and editors make.
func mutate(r *rand.Rand, f format) string {
	lines := strings.Split(strings.TrimSuffix(f.valid, "\n"), "\n")
	i, j := r.IntN(len(lines)), r.IntN(len(lines))
	line := lines[i]
	at := r.IntN(len(line))
	const noise = " \t\r#,:=\"\\x0"
	c := string(noise[r.IntN(len(noise))])
	switch r.IntN(11) {
	case 0:
		lines = slices.Delete(lines, i, i+1)
	case 1:
		lines = slices.Insert(lines, j, line)
	case 2:
		lines[i], lines[j] = lines[j], line
	case 3:
		lines[i] = line[:at] + line[at+1:]
	case 4:
		lines[i] = line[:at] + c + line[at:]
	case 5:
		lines[i] = c + strings.TrimPrefix(line, "#")
	case 6:
		lines[i] = line + c
	case 7:
		lines[i] = line[:at] + strings.ToUpper(line[at:at+1]) + line[at+1:]
	case 8:
		lines[i] = strings.ReplaceAll(line, " ", " \t")
	default:
		lines = slices.Insert(lines, r.IntN(len(lines)+1), f.extra[r.IntN(len(f.extra))])
	}
	return strings.Join(lines, "\n") + "\n"
}

// TestSoakDifferential mutates valid files and compares Keel with the real programs. If a
// program rejects a file or reads it differently, Keel must not report "same". A spec that
// inspect generates from the mutated host must always be in sync.
func TestSoakDifferential(t *testing.T) {
	mutations := 10 // per format
	if os.Getenv("KEEL_SOAK") == "1" {
		mutations = 250
	}
	vm := machine.Boot(t, machine.Options{Root: "services-root"})
	vm.Exec(t, "sh", "-ec", `useradd -m -u 1000 -p '*' ops; mkdir -p /home/ops/.ssh /run/sshd
		ssh-keygen -q -N '' -C own -t ed25519 -f /own; ssh-keygen -q -N '' -C foreign -t rsa -b 1024 -f /foreign
		echo "no-pty $(cat /own.pub)" >/home/ops/.ssh/authorized_keys
		touch /etc/hba /etc/monit/conf.d/keel.conf; touch -d yesterday /etc/postfix/main.cf
		ip addr add 192.0.2.1/32 dev lo; ip addr add 198.51.100.1/32 dev lo
		ln -s /usr/lib/postgresql/*/bin/psql /usr/local/bin; cd /etc/postgresql/*/main
		echo "listen_addresses = '*'" >>postgresql.conf; echo local all all trust >pg_hba.conf
		pg_ctlcluster $(ls /etc/postgresql) main start`)
	for seed, f := range formats(vm.Exec(t, "cat", "/own.pub"), vm.Exec(t, "cat", "/foreign.pub")) {
		t.Run(f.name, func(t *testing.T) {
			vm.Exec(t, "cp", f.path, "/saved")
			defer vm.Exec(t, "cp", "/saved", f.path)
			offline := observe.Inspector{Root: vm.Root(), Now: time.Now}
			h := offline
			h.Live, h.Run = f.live, vm.Runner()
			try := func(text string) (oracle, keel string) {
				if err := os.WriteFile(vm.Root()+f.path, []byte(f.header+text), 0o644); err != nil {
					t.Fatal(err)
				}
				return vm.Exec(t, "sh", "-c", f.oracle+"; true"), mismatches(t, f.spec, h)
			}
			want, keel := try(f.valid)
			if empty, _ := try(""); keel != "" || want == "" || want == empty && f.name != "sshd config" {
				t.Fatalf("valid file: oracle %q, Keel %q", want, keel)
			}
			random := rand.New(rand.NewPCG(1, uint64(seed)))
			var harmless, unknown, harmlessUnknown int
			for range mutations {
				text := mutate(random, f)
				got, keel := try(text)
				if got != want && keel == "" {
					t.Errorf("false same for %q: the oracle prints %q instead of %q", text, got, want)
				}
				if got == want {
					harmless++
				}
				if keel != "" && !strings.Contains(keel, ": drift") {
					if unknown++; got == want {
						harmlessUnknown++
					}
				}
				i, err := inspect(t.Context(), offline, "/secrets")
				if err != nil {
					t.Fatal(err)
				}
				_, spec, _ := strings.Cut(string(i.document), "version: 1\n")
				if lines := mismatches(t, spec, offline); lines != "" {
					t.Errorf("round trip with %q: %s", text, lines)
				}
			}
			t.Logf("%d mutations, %d unknown; %d were harmless, %d of those unknown", mutations, unknown, harmless, harmlessUnknown)
			if harmlessUnknown > 2+harmless/4 {
				t.Error("too many harmless edits are unknown")
			}
		})
	}
}
