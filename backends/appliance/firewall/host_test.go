package firewall

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/appliancetest"
)

type (
	tree    = appliancetest.Tree
	outputs = appliancetest.Outputs
)

// expectError fails the test unless err contains want, or both are empty.
func expectError(t *testing.T, name string, err error, want string) {
	t.Helper()

	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: got the error %v, want %q", name, err, want)
	}
}

func TestCheckSSH(t *testing.T) {
	const closes = "would close SSH port 2222"

	listens := func(address, process string) outputs {
		return outputs{
			"ss -lntpH": fmt.Sprintf("LISTEN 0 128 %s *:* users:((%q,pid=7,fd=3))\n", address, process),
			".socket":   "ActiveState=inactive\n",
		}
	}

	tests := []struct {
		name   string
		config string
		run    command.Runner
		want   string
	}{
		{"the default port", "", nil, ""},
		{"a second port", "Port 22\nPort 2222", nil, closes},
		{"an address with a port", "ListenAddress [2001:db8::1]:2222", nil, closes},
		{"it overrides Port", "Port 2222\nListenAddress 192.0.2.1:22", nil, ""},
		{"another address does not", "Port 2222\nListenAddress 192.0.2.1:22\nListenAddress 192.0.2.2", nil, closes},
		{"loopback", "ListenAddress 127.0.0.1:2222\nListenAddress [::1]:2222", nil, ""},
		{"after loopback", "ListenAddress 127.0.0.1:22\nListenAddress [::]:2222", nil, closes},
		{"almost loopback", "ListenAddress [::10]:2222", nil, closes},
		{"a port by its name", "Port ssh", nil, "cannot determine"},
		{"a damaged file", "\x00", nil, "cannot determine"},
		{"sshd runs elsewhere", "", listens("*:2222", "sshd"), closes},
		{"it will after a restart", "Port 2222", listens("*:22", "sshd"), closes},
		{"dropbear", "", listens("*:2222", "dropbear"), closes},
		{"another server", "", listens("*:2222", "nginx"), ""},
		{"that of Fedora", "", outputs{"ss -": "", ".socket": "", "sshd.socket": "ActiveState=active\nListen=[::]:2222 (Stream)\n"}, closes},
		{"a socket unit", "", outputs{"ss -": "", ".socket": "", "ssh.socket": "ActiveState=active\nListen=[::]:2222 (Stream)\n"}, closes},
		{"ss fails", "", outputs{".socket": "ActiveState=inactive\n"}, "cannot determine"},
		{"systemctl fails", "", outputs{"ss -": ""}, "cannot determine"},
	}
	for _, tt := range tests {
		root := tree{"etc/ssh/sshd_config": tt.config, "run/systemd/system": "directory"}.Write(t)

		expectError(t, tt.name, CheckSSH(t.Context(), appliancetest.HostAt(t, root, tt.run), []int{22}), tt.want)
	}
}

// DNS and DHCP are opened only to guests, never to a bridge that leads to other machines.
func TestGuestBridges(t *testing.T) {
	const port = "sys/class/net/port/"

	tests := []struct {
		name   string
		bridge string
		files  tree
		opened bool
	}{
		{"a veth device", "br0", nil, true},
		{"a tap device", "br0", tree{port + "tun_flags": "", port + "uevent": "DEVTYPE=tap"}, true},
		{"a physical port", "br0", tree{port + "device": ""}, false},
		{"a VLAN", "br0", tree{port + "uevent": "DEVTYPE=vlan"}, false},
		{"an unknown port", "br0", tree{port + "uevent": "\x00"}, false},
		{"a local route", "br0", tree{"proc/net/route": "br0 0003000A 0 1 0 0 0 00FFFFFF 0 0 0"}, true},
		{"a default route", "br0", tree{"proc/net/route": "br0 00000000 1 3 0 0 0 00000000 0 0 0"}, false},
		{"one for IPv6", "br0", tree{"proc/net/ipv6_route": "00 00 00 00 fe80 400 1 0 3 br0"}, false},
		{"unknown routes", "br0", tree{"proc/net/route": "\x00"}, false},
		{"Docker", "docker0", nil, false},
		{"a network of Docker", "br-0123456789ab", nil, false},
		{"Docker Swarm", "docker_gwbridge", nil, false},
		{"a wildcard", "e*", nil, false},
		{"a second port", "br0", tree{"sys/class/net/br0/brif/wan": "", "sys/class/net/wan/device": ""}, false},
		{"a name with nft syntax", `a";b`, nil, false},
	}
	for _, tt := range tests {
		dir := "sys/class/net/" + tt.bridge
		files := tree{dir + "/bridge": "directory", dir + "/brif/port": "", port + "uevent": "INTERFACE=port"}
		maps.Copy(files, tt.files)

		if got, _ := guestBridges(appliancetest.HostAt(t, files.Write(t), outputs{})); (len(got) > 0) != tt.opened {
			t.Errorf("%s: got %q", tt.name, got)
		}
	}
}

func TestDesired_bridges(t *testing.T) {
	const bridge = "sys/class/net/br0/"

	guests := tree{bridge + "bridge": "directory", bridge + "brif": "directory"}

	tests := []struct {
		name   string
		before []string
		device tree
		dns    string // its address in /proc/net/udp
		opened bool
	}{
		{"a bridge is down", []string{"br0"}, nil, "", true},
		{"its name is that of an uplink now", []string{"br0"}, tree{bridge + "device": ""}, "", false},
		{"a new one has a server", nil, guests, "0103000A:0035", true},
		{"it has none", nil, guests, "3500007F:0035", false},
	}
	for _, tt := range tests {
		spec := appliancetest.ParseSpec(t, "version: 1")
		before, _ := Render(spec, selection(t), tt.before)

		files := tree{File: before.Script(), "proc/net/udp": "1: " + tt.dns}
		maps.Copy(files, tt.device)

		h := appliancetest.HostAt(t, files.Write(t), outputs{})
		h.Spec = spec

		got, _, problem := Desired(h, selection(t))
		if strings.Contains(got.String(), "br0") != tt.opened || problem != nil {
			t.Errorf("%s: got %v\n%s", tt.name, problem, got)
		}
	}
}

func TestUnitOverride(t *testing.T) {
	tests := []struct {
		file      string
		content   string
		overrides bool
		unknown   bool
	}{
		{"/etc/systemd/system/keel-firewall.service.d/a.conf", "Nice=1", true, false},
		{"/usr/lib/systemd/system/service.d/a.conf", "Nice=1", false, false},
		{"/usr/lib/systemd/system/service.d/a.conf", "PrivateNetwork=yes", true, false},
		{"/etc/systemd/system/service.d/a.conf", "[Service]\n AssertHost=a", true, false},
		{"/etc/systemd/system/service.d/a.conf", "[Service]\n ExecStart=", true, false},
		{"/etc/systemd/system/service.d/a.conf", "[Service]\n User = a", true, false},
		{"/usr/local/lib/systemd/system/keel-.service.d/a.conf", "ConditionPathExists=/no", true, false},
		{"/etc/systemd/system/service.d/a.conf", "\x00", false, true},
	}
	for _, tt := range tests {
		got, problem := UnitOverride(appliancetest.HostAt(t, tree{tt.file: tt.content}.Write(t), nil))

		if (got == tt.file) != tt.overrides || (problem != nil) != tt.unknown {
			t.Errorf("%s with %q: got %q, %v", tt.file, tt.content, got, problem)
		}
	}
}

func TestCheckSSH_findsEachSocketUnit(t *testing.T) {
	root := tree{"etc/systemd/system/my-ssh-2.socket": "", "run/systemd/system": "directory"}.Write(t)

	for _, unit := range []string{"dropbear.socket", "my-ssh-2.socket"} {
		run := outputs{"ss -": "", ".socket": "", unit: "ActiveState=active\nListen=[::]:2222 (Stream)\n"}

		expectError(t, unit, CheckSSH(t.Context(), appliancetest.HostAt(t, root, run), []int{22}), "close SSH port 2222")
	}
}

func TestClosedByUFW(t *testing.T) {
	const (
		active = "-P INPUT DROP\n-N ufw-user-input\n-A ufw-before-input -i lo -j ACCEPT\n"
		rule   = active + "-A ufw-user-input "
	)

	tests := []struct {
		name   string
		rules  string
		closed bool
	}{
		{"disabled", "-P INPUT ACCEPT", false},
		{"it allows by default", "-P INPUT ACCEPT\n-N ufw-user-input", false},
		{"no rule", active, true},
		{"the port", rule + "-p tcp -m tcp --dport 80 -j ACCEPT", false},
		{"another port", rule + "-p tcp -m tcp --dport 8080 -j ACCEPT", true},
		{"another protocol", rule + "-p udp -m udp --dport 80 -j ACCEPT", true},
		{"a range in a list", rule + "-p tcp -m multiport --dports 22,70:90 -j ACCEPT", false},
		{"a rate limit", rule + "-p tcp -m tcp --dport 80 -j ufw-user-limit-accept", false},
		{"some clients", rule + "-s 192.0.2.0/24 -j ACCEPT", false},
		{"denied", rule + "-p tcp -m tcp --dport 80 -j DROP", true},
		{"only outgoing", active + "-A ufw-user-output -p tcp -m tcp --dport 80 -j ACCEPT", true},
	}

	root := tree{"usr/sbin/ufw": ""}.Write(t)
	ruleset := Ruleset{"udp dport 68 accept", "tcp dport 80 accept"}

	for _, tt := range tests {
		const dhcp = "\n-A ufw-before-input -p udp -m udp --sport 67 --dport 68 -j ACCEPT\n"

		closed, problem := ruleset.ClosedByUFW(t.Context(), appliancetest.HostAt(t, root, outputs{"iptables": tt.rules + dhcp}))
		if problem != nil || (len(closed) > 0) != tt.closed {
			t.Errorf("%s: got %v, %v", tt.name, closed, problem)
		}
	}

	if _, problem := ruleset.ClosedByUFW(t.Context(), appliancetest.HostAt(t, root, outputs{})); problem == nil {
		t.Error("a failure of iptables is not reported")
	}
}
