package login

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

const setUpServer = `mount -t proc proc /proc
ip link show eth0 || { ip link add eth0 arp off up type veth peer client; ip link set client up; }
ip link set lo up
ip address replace 192.0.2.1/24 dev eth0
nft flush ruleset
ssh-keygen -A
echo '%sudo ALL=(ALL:ALL) NOPASSWD: ALL' >/etc/sudoers.d/admins
add admin`

// functions are available to each script. The function add creates an administrator with a key.
const functions = `add() {
	useradd -m -s /bin/bash -G sudo -p '*' $1
	install -d -o $1 /home/$1/.ssh
	echo "$KEY" | install -m 600 -o $1 /dev/stdin /home/$1/.ssh/authorized_keys
}
sshd() { printf '%s\n' "$@" >/etc/ssh/sshd_config.d/test.conf; }
admit() {
	echo "table inet f { chain in { type filter hook input priority 0; policy drop; tcp dport { $1 } accept; }; }" >/etc/nftables.conf
}
`

// A server has Debian's sshd, sudo and nft, but no systemd.
type server struct {
	t    *testing.T
	root string
}

func (s server) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	switch query := strings.Join(c.Argv, " "); {
	case strings.HasPrefix(query, "systemctl") && strings.HasSuffix(query, "nftables.service"):
		return []byte("Id=-.slice\n\nId=nftables.service\nUnitFileState=enabled\n"), nil
	case strings.HasPrefix(query, "systemctl"):
		return []byte("ActiveState=inactive\n"), nil
	}

	c.Argv = append([]string{"chroot", s.root}, c.Argv...)

	return command.Exec{}.Run(ctx, c)
}

func (s server) sh(script string) {
	s.t.Helper()

	_, err := s.Run(s.t.Context(), command.Cmd{Argv: []string{"sh", "-ec", functions + script}, Env: []string{"KEY=" + hosttest.Key(1)}})
	must.NoError(s.t, err)
}

// A change is a script, and a part of the lockout that it must cause, or "".
type change struct{ name, before, script, want string }

// try makes the change on a new server, and runs the checks before and after it.
func (c change) try(t *testing.T, checksOf func(*Tester) []regression.Check) {
	s := server{t, parts.Overlay(t, parts.Dir("server-root"))}
	s.sh(setUpServer + "\n" + c.before)

	tree := contract.Open(t, s.root)
	caller := session.Caller{User: "admin", Client: netip.MustParseAddrPort("192.0.2.7:50000"), Server: netip.MustParseAddrPort("192.0.2.1:22")}

	tester := NewTester(caller, s, func() access.LoginPolicy {
		policy, err := access.Read(access.Source{Files: &tree.View, OnlyLogins: true, Now: time.Now()})
		must.NoError(t, err)

		return policy
	})

	checks := checksOf(tester)
	worked := regression.Baseline{}
	worked.Take(t.Context(), checks...)

	for name, hasPassed := range worked {
		if !hasPassed && c.before == "" {
			t.Fatalf("%s fails before the change", name)
		}
	}

	tester.Forget()
	s.sh(c.script)

	err := worked.Compare(t.Context(), checks...).Err(false)
	if errors.As(err, new(*access.LockoutError)) != (c.want != "") || !strings.Contains(fmt.Sprint(err), c.want) {
		t.Errorf("got %v, want %q", err, c.want)
	}
}

func TestTester_AccountChecks(t *testing.T) {
	const (
		denyInPAM = "echo 'account required pam_deny.so' >>/etc/pam.d/"
		noLogin   = "could no longer log in"
	)

	parts.Need(t, "root", "server-root")
	parts.InOwnNetwork(t, func() {
		for _, c := range []change{
			{name: "hardening", script: "sshd 'PermitRootLogin no' 'AllowUsers admin@192.0.2.0/24'"},
			{name: "another network", script: "sshd 'AllowUsers admin@10.0.0.0/8'", want: noLogin},
			{name: "a key type", script: "sshd 'PubkeyAcceptedAlgorithms rsa-sha2-512'", want: noLogin},
			{name: "no key", script: "rm ~admin/.ssh/authorized_keys", want: noLogin},
			{name: "PAM of sshd", script: denyInPAM + "sshd", want: noLogin},
			{name: "a forced command", script: "sshd 'ForceCommand true'", want: errNoShell.Error()},
			{name: "PAM of sudo", script: denyInPAM + "sudo", want: "could no longer become root"},
			{name: "an exchange that the test lacks", script: "sshd 'KexAlgorithms sntrup761x25519-sha512'"},
			{name: "broken before", before: denyInPAM + "sshd", script: "sshd 'ForceCommand true'"},
			{name: "a handover", script: "add ann; sshd 'AllowUsers ann'"},
			{name: "a failed handover", script: "add ann; sshd 'AllowUsers anne'", want: noLogin},
			{name: "an earlier colleague", before: "add ann", script: "sshd 'AllowUsers ann'", want: "as the other administrator"},
		} {
			t.Run(c.name, func(t *testing.T) { c.try(t, (*Tester).AccountChecks) })
		}
	})
}

func TestTester_networkChecks(t *testing.T) {
	parts.Need(t, "root", "server-root")
	parts.InOwnNetwork(t, func() {
		sshd, err := new(net.ListenConfig).Listen(t.Context(), "tcp", ":22")
		must.NoError(t, err)

		defer sshd.Close() //nolint:errcheck // it accepts nothing

		for _, tt := range []struct {
			change
			check func(*Tester) regression.Check
		}{
			{change{name: "a loaded firewall", script: "admit 22; nft -f /etc/nftables.conf"}, (*Tester).ConnectionCheck},
			{change{name: "one without SSH", script: "admit 80; nft -f /etc/nftables.conf", want: "port 22"}, (*Tester).ConnectionCheck},
			{change{name: "a port before the restart", script: "sshd 'Port 2222'"}, (*Tester).ConnectionCheck},
			{change{name: "a stored firewall", script: "admit 22"}, (*Tester).BootCheck},
			{change{name: "a stored one without SSH", script: "admit 80", want: "/etc/nftables.conf"}, (*Tester).BootCheck},
			{change{name: "an admitted port", before: "admit 22,2222", script: "sshd 'Port 2222'"}, (*Tester).PortCheck},
			{change{name: "a forgotten port", before: "admit 22", script: "sshd 'Port 2222'", want: "port 2222"}, (*Tester).PortCheck},
			{change{name: "a file that admits neither", before: "admit 80", script: "sshd 'Port 2222'"}, (*Tester).PortCheck},
		} {
			t.Run(tt.name, func(t *testing.T) {
				tt.try(t, func(tester *Tester) []regression.Check { return []regression.Check{tt.check(tester)} })
			})
		}
	})
}
