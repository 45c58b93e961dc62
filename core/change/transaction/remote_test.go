package transaction

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/hosttest"
)

const dropIn = "/etc/ssh/sshd_config.d/a.conf"

func TestRemoteAccess(t *testing.T) {
	for want, subjects := range map[bool][]string{
		true: {
			dropIn, "line ^Port in /etc/ssh/sshd_config", "/etc/ssh/user_ca.pub", "/etc/nftables.conf", "/etc/nftables.d/a.nft",
			"/etc/default/ufw", "/etc/iptables/rules.v4", "/etc/netplan/50.yaml", "/etc/network/interfaces", "/etc/hosts.deny",
			"/etc/systemd/network/a.network", "/etc/systemd/system/ssh.socket.d/port.conf", "unit wg-quick@wg0.service",
			"package firewalld", "ufw --force enable", "true && /usr/sbin/nft -f /a", "ip -6 route del default",
			"systemctl restart ssh", "service networking restart", "sysctl net.ipv6.conf.all.disable_ipv6",
			"sysctl net.ipv4.conf.all.arp_ignore", "sysctl -w net.ipv4.ip_default_ttl=1",
			"/home/ann/.ssh/authorized_keys", "/etc/sudoers", "/etc/sudoers.d/ann",
		},
		false: {
			"/etc/motd", "/etc/hosts", "/etc/networks", "/etc/ssh/ssh_config", "/etc/ssh/ssh_known_hosts", "/etc/nginx/ssh.conf",
			"/etc/ssh/ssh_config.d/local.conf", "/etc/systemd/system/ssh-tunnel.service", "package openssh-client",
			"unit nginx.service", "ssh backup true", "ip addr show", "systemctl restart app-network", "sysctl vm.swappiness",
			"sysctl net.core.somaxconn",
		},
	} {
		for _, subject := range subjects {
			if isRemoteEffect(drift.Effect{Subject: subject}) != want {
				t.Errorf("%s: want %t", subject, want)
			}
		}
	}
}

func TestAnticipate_asksOnlyAPersonAndOnlyForAccess(t *testing.T) {
	ofSSHD := fake{effects: []drift.Effect{{Path: dropIn}}}

	for name, tt := range map[string]struct {
		target   fake
		flag     string
		inScript bool
		want     bool
	}{
		"sshd":            {target: ofSSHD, want: true},
		"a listed unit":   {target: fake{doc: history.Document{Units: restart.Units{Reload: []string{"nftables"}}}}, want: true},
		"of an appliance": {target: fake{doc: history.Document{AffectsAccess: true}}, want: true},
		"another file":    {target: fake{effects: []drift.Effect{{Path: "/etc/motd"}}}},
		"no drift":        {target: fake{effects: ofSSHD.effects, done: true}},
		"turned off":      {target: ofSSHD, flag: "0"},
		"a script":        {target: ofSSHD, inScript: true},
	} {
		options, _ := Settings{ConfirmWithin: tt.flag}.Options(nil, "", false)

		f := newFixture(t, options)
		f.tx.atRemoteTerminal = func() bool { return !tt.inScript }

		if f.tx.Anticipate(t.Context(), &tt.target); (f.tx.ConfirmWithin > 0) != tt.want || f.tx.AllowLockout {
			t.Errorf("%s: got %+v", name, f.tx.Options)
		}
	}
}

func TestSupervise_leavesNoChangeToAccessHalfDone(t *testing.T) {
	failed := errors.New("failed")

	for name, tt := range map[string]struct {
		file    string
		failure error
		repair  bool
		want    string
	}{
		"sshd":            {file: dropIn, failure: failed, want: "old"},
		"sudo":            {file: "/etc/sudoers.d/a", failure: failed, want: "old"},
		"a package stays": {file: "/a", failure: revert.ErrUnconfigured, want: "old"},
		"another file":    {file: "/a", failure: failed, want: "new"},
		"it only waits":   {file: dropIn, failure: &drift.Wait{}, want: "new"},
		"for a reboot":    {file: dropIn, failure: &handler.RebootRequiredError{}, want: "new"},
		"a repair":        {file: dropIn, failure: failed, repair: true, want: "new"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Options{})
			do := func() error { return errors.Join(f.Put(f.tx, tt.file, ""), tt.failure) }

			f.ExpectError(f.run(fake{doc: history.Document{Repair: tt.repair}, do: do}), tt.failure.Error())
			f.Expect("/etc/motd", tt.want)
		})
	}
}

func TestGuard_withoutAKnownAdministrator(t *testing.T) {
	f := serving(t, Options{})
	f.Write(hosttest.Keys, "")

	notes := ""
	f.tx.env.Note = func(_, text string) { notes += text }
	f.OnCommand = func(c command.Cmd) ([]byte, error) {
		if c.Argv[0] != access.SSHDProgram || f.Read(dropIn) == "missing" {
			return nil, nil
		}

		return nil, &command.ExitError{Stderr: "typo"}
	}

	err := f.run(fake{effects: []drift.Effect{{Path: dropIn}}, do: func() error { return f.Put(f.tx, dropIn, "") }})
	f.ExpectError(err, "rolled back: sshd rejects its configuration: typo")

	if !strings.Contains(notes, "cannot check") || (err != nil && strings.Contains(err.Error(), "lockout")) {
		t.Errorf("got %q and %v", notes, err)
	}
}

func TestFinish_notesARefusal(t *testing.T) {
	f := newFixture(t, Options{})
	f.Must(f.run(fake{}))
	f.ExpectError(f.run(fake{effects: []drift.Effect{{Path: hosttest.Keys, Absent: true}}}), lockout)

	if got, err := history.Open(f.Tree).LastAttempt(); got != (history.Attempt{After: 1}) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestAdmit_promisesNoRevertThatWouldNotLast(t *testing.T) {
	const refused = "could not revert"

	for script, want := range map[string]string{
		"ufw allow 80; ufw --force enable":              refused,
		"firewall-cmd --permanent --remove-service ssh": refused,
		"systemctl enable --now nftables":               refused,
		"ufw allow 80 && ufw reload":                    "",
		"nft -f /a":                                     "",
		"wg genkey >/etc/wireguard/key":                 "",
	} {
		f := newFixture(t, Options{DryRun: true, ConfirmWithin: time.Minute})
		f.ExpectError(f.run(fake{effects: []drift.Effect{{Subject: script, NoUndo: true}}}), want)
		f.Must(f.run(fake{effects: []drift.Effect{{Subject: script}}}))

		f.tx.ConfirmWithin = 0
		f.Must(f.run(fake{effects: []drift.Effect{{Subject: script, NoUndo: true}}}))
	}
}

func TestRollBack_unloadsNewRules(t *testing.T) {
	for agent, want := range map[bool]string{false: "rolled back", true: "rollback incomplete"} {
		f := newFixture(t, Options{Agent: agent})
		f.Boot()
		f.tx.env.Root = "/"

		output := map[string]string{}
		f.OnCommand = func(c command.Cmd) ([]byte, error) { return []byte(output[c.Argv[0]]), nil }

		load := func() error {
			script := host.Change{UndoRecord: host.UndoRecord{Irreversible: "command load"}, Script: "nft -f /a"}
			f.Must(f.tx.Record(t.Context(), script))

			output["nft"] = "table inet site {\n}\n"
			return errors.Join(f.Put(f.tx, "/etc/nftables.conf", ""), errors.New("failed"))
		}

		f.ExpectError(f.run(fake{effects: []drift.Effect{{Path: "/etc/nftables.conf"}}, do: load}), want)

		if strings.Contains(f.Ran(), "nft -f") == agent {
			t.Errorf("agent: %t; ran %s", agent, f.Ran())
		}
	}
}

func TestGuard_aDryRunHasSSHDReadItsFiles(t *testing.T) {
	for stderr, isRefused := range map[string]bool{
		"COPY: line 1: Bad configuration option: Prot\nCOPY: terminating, 1 bad configuration options": true,
		"COPY line 1: Deprecated option\nsshd: no hostkeys available -- exiting.":                      false,
	} {
		f := serving(t, Options{DryRun: true})
		f.OnCommand = func(c command.Cmd) ([]byte, error) {
			if !slices.Contains(c.Argv, "-f") {
				return nil, nil
			}

			return nil, &command.ExitError{Stderr: strings.ReplaceAll(stderr, "COPY", c.Argv[len(c.Argv)-1])}
		}

		err := f.run(fake{effects: []drift.Effect{{Path: "/etc/ssh/sshd_config", Content: []byte("Prot 22\n")}}})
		if errors.Is(err, errRejected) != isRefused {
			t.Errorf("%q: got %v", stderr, err)
		}
	}
}
