package e2e

import (
	"fmt"
	"os"
	"strings"
)

// workload is a NodeConfig that is edited repeatedly. Its service records the host's
// state at each restart or reload.
type workload struct {
	handler string
	params  func(version int) object
	is      string // shell command that prints what is on the host
	want    func(version int) string
	reload  bool
}

// recorder is the service of a workload.
const recorder = `[Unit]
StartLimitIntervalSec=0
[Service]
ExecStartPre=sh -c 'echo $$INVOCATION_ID >>/run/%p.starts; sh /srv/%p >/run/%p.running || true'
ExecStart=sleep infinity
ExecReload=sh -c 'sh /srv/%p >/run/%p.running || true'
[Install]
WantedBy=multi-user.target
`

// key is the SSH key of a user.
const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIClyuwRNlt8ocboDTJXeJ3C5AkuU3SZvuAFKk9wlbrcA ann@laptop"

// padded returns content of a different length for each version, so that a partial file is
// detected.
func padded(name string) func(int) string {
	return func(n int) string { return fmt.Sprintf("%s %d %s", name, n, strings.Repeat("x", n*7919%3000)) }
}

func text(format string) func(int) string {
	return func(n int) string { return fmt.Sprintf(format, n) }
}

// cycle returns each of the values in turn.
func cycle[T any](values ...T) func(int) T {
	return func(n int) T { return values[n%len(values)] }
}

// mix has a workload for each handler. A parameter that is nil is removed.
var mix = map[string]workload{
	"file": {
		handler: "file", is: "cat /etc/file.conf", want: padded("file"),
		params: func(n int) object {
			return object{"path": "/etc/file.conf", "content": padded("file")(n) + "\n", "validate": "grep -q ^file %s"}
		},
	},
	"dropin": {
		handler: "file", is: "systemctl show --value -p Environment dropin", want: text("VERSION=%d"),
		params: func(n int) object {
			return object{"path": "/etc/systemd/system/dropin.service.d/keel.conf", "content": fmt.Sprintf("[Service]\nEnvironment=VERSION=%d\n", n)}
		},
	},
	// It must never purge the files of other workloads.
	"directory": {
		handler: "directory", is: "stat -c %a /etc/managed", want: cycle("750", "700", "755"),
		params: func(n int) object {
			return object{"path": "/etc/managed", "mode": cycle("0750", "0700", "0755")(n), "purge": "true"}
		},
	},
	"member": {
		handler: "file", is: "cat /etc/managed/member", want: padded("member"),
		params: func(n int) object { return object{"path": "/etc/managed/member", "content": padded("member")(n)} },
	},
	"link": {
		handler: "link", is: "readlink /etc/managed/member-link", want: text("/srv/%d"),
		params: func(n int) object {
			return object{"path": "/etc/managed/member-link", "target": fmt.Sprintf("/srv/%d", n)}
		},
	},
	"line": {
		handler: "line", is: "grep '^line ' /etc/shared.conf", want: text("line %d"),
		params: func(n int) object {
			return object{"path": "/etc/shared.conf", "match": "^line ", "line": fmt.Sprintf("line %d", n)}
		},
	},
	"block": {
		handler: "block", is: "grep '^block ' /etc/shared.conf", want: text("block %d"), reload: true,
		params: func(n int) object {
			return object{"path": "/etc/shared.conf", "content": fmt.Sprintf("block %d", n)}
		},
	},
	"package": {
		handler: "package", is: "dpkg-query -W -f '${db:Status-Abbrev}${Version}\n' keel-tool; cat /usr/share/keel-tool/version",
		want: cycle("", "ii 2-1\n2", "hi 3-1\n3", "hi 1-1\n1"),
		params: cycle(
			object{"name": "keel-tool", "ensure": "absent", "version": nil, "hold": "false"},
			object{"name": "keel-tool", "ensure": nil, "version": "2-1", "hold": "false"},
			object{"name": "keel-tool", "ensure": nil, "version": "3-1", "hold": "true"},
			object{"name": "keel-tool", "ensure": nil, "version": "1-1", "hold": "true"},
		),
	},
	"service": {
		handler: "service", is: "systemctl is-enabled toggled; systemctl is-active toggled",
		want: cycle("enabled\nactive", "disabled\ninactive", "masked\ninactive"),
		params: cycle(
			object{"unit": "toggled", "enabled": "true", "active": "true", "masked": "false"},
			object{"unit": "toggled", "enabled": "false", "active": "false", "masked": "false"},
			object{"unit": "toggled", "enabled": nil, "active": "false", "masked": "true"},
		),
	},
	"user": {
		handler: "user", is: "id -nG deploy && cat /home/deploy/.ssh/authorized_keys",
		want: func(n int) string {
			return cycle("", "deploy sudo\n"+option(n)+key, "deploy adm\n"+option(n)+key)(n)
		},
		params: func(n int) object {
			return cycle(
				object{"name": "deploy", "ensure": "absent", "groups": nil, "authorizedKeys": nil},
				object{"name": "deploy", "ensure": nil, "groups": "sudo", "authorizedKeys": option(n) + key},
				object{"name": "deploy", "ensure": nil, "groups": "adm", "authorizedKeys": option(n) + key},
			)(n)
		},
	},
	"sysctl": {
		handler: "sysctl", is: "sysctl -n net.ipv4.ip_default_ttl; cat /etc/sysctl.d/*ttl.conf | grep -o '[0-9]*$'",
		want:   func(n int) string { return fmt.Sprintf("%d\n%d", 1+n%200, 1+n%200) },
		params: func(n int) object { return object{"key": "net.ipv4.ip_default_ttl", "value": fmt.Sprint(1 + n%200)} },
	},
	// printk is built into every kernel, so a parameter can be declared only with its live value.
	"module": { // Debian has a kmod.service
		handler: "kmod", is: "cat /etc/modprobe.d/keel-printk.conf | grep -c time=", want: func(n int) string { return fmt.Sprint(n % 2) },
		params: func(n int) object {
			live, _ := os.ReadFile("/sys/module/printk/parameters/time") // the run fails if it is missing
			return object{"module": "printk", "parameters": []any{nil, "time=" + strings.TrimSpace(string(live))}[n%2]}
		},
	},
}

// option returns an option of an SSH key.
func option(n int) string { return fmt.Sprintf("command=%q ", fmt.Sprint(n)) }

// mixed prepares a host for the mix.
const mixed = `mkdir /etc/managed
printf 'first\nline 0\nsecond\n# BEGIN Keel\nblock 0\n# END Keel\nlast' >/etc/shared.conf
for version in 1 2 3; do
	before='sleep 0.2'; after='sleep 0.2'; publish keel-tool $version
done
apt-get -q update
printf '[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n' >/usr/lib/systemd/system/toggled.service
systemctl daemon-reload
`
