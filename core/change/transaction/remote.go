package transaction

import (
	"context"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// defaultConfirmWithin is enough to find another terminal and a second factor.
const defaultConfirmWithin = 5 * time.Minute

// remoteServices are the units and packages of SSH servers, firewalls and the network.
const remoteServices = `(sshd?|openssh-server|dropbear|nftables|ip6?tables|(iptables|netfilter)-persistent|ufw|firewalld|pf` +
	`|networking|network|systemd-networkd|NetworkManager|network-manager|wg-quick|openvpn(-server|-client)?|tailscaled?)`

// remoteAccess matches the files, objects and commands that decide whether an SSH connection reaches the host and is
// accepted. Keel does not predict what a change to them does: a new login shows that.
var remoteAccess = regexp.MustCompile(strings.Join([]string{
	`/etc/(ssh/(sshd_config|ssh_host_|[\w-]*(principals|ca|keys|revoked))|pam\.d/sshd|security/access\.|hosts\.(allow|deny))`,
	`/etc/(netplan|wireguard|systemd/network|sysconfig/network-scripts)(/|$)`,
	`/(etc|etc/default|etc/sysconfig|systemd/system)/` + remoteServices + `([.@]|$)`,
	`/etc/(dropbear|nftables|iptables|ufw|firewalld|network|NetworkManager|openvpn)/`,
	`^(unit|package) ` + remoteServices + `([.@]|$)`,
	`^sysctl net[./].*(rp_filter|disable_ipv6|accept_ra)$`,
	`\b(systemctl|service) ([^;&|\n]* )?` + remoteServices + `([.@\s;]|$)`,
	`(^|[\s;&|(]|bin/)(nft|ip6?tables(-restore)?|ufw|firewall-cmd|pfctl|netplan|nmcli|networkctl|ifup|ifdown|wg-quick)\s`,
	`(^|[\s;&|(]|bin/)ip (-\S+ )*(link|addr|address|route|rule) (add|del|set|flush|replace|change)`,
}, "|"))

// credentials matches the files with which an account logs in and becomes root.
var credentials = regexp.MustCompile(`/(authorized_keys2?|sudoers(\.d/.*)?)$`)

// affectsRemoteAccess reports whether a document that has these effects changes sshd, a firewall or the network.
func affectsRemoteAccess(d *history.Document, effects []drift.Effect) bool {
	isRemoteUnit := func(unit string) bool { return remoteAccess.MatchString("unit " + unit) }

	return d.AffectsAccess || slices.ContainsFunc(d.Units.All(), isRemoteUnit) || slices.ContainsFunc(effects, isRemoteEffect)
}

func isRemoteEffect(e drift.Effect) bool {
	return slices.ContainsFunc([]string{e.Path, e.Subject, strings.Join(e.Command, " ")}, remoteAccess.MatchString)
}

// touchesAccess reports whether a recorded change has a part in how administrators get in.
func touchesAccess(c host.Change) bool {
	effect := drift.Effect{Path: c.Path(), Subject: c.Subject, Command: c.Command}
	return !c.IsOwn() && (credentials.MatchString(c.Path()) || isRemoteEffect(effect))
}

// Anticipate looks at the plans of a command's targets before the first of them runs. If one of them needs a
// confirmation, the whole command then waits for it.
func (t *Transaction) Anticipate(ctx context.Context, targets ...drift.Target) {
	if !t.mayAskForConfirmation() {
		return
	}

	for _, target := range targets {
		planner, isPlanner := target.(drift.Planner)

		res := drift.Check(ctx, target)
		if !isPlanner || res.Before.InSync() {
			continue
		}

		// The run reports an error.
		if steps, _ := planner.Plan(ctx, res.Before); drift.Acts(steps) {
			t.anticipateEffects(DocumentOf(target), drift.EffectsOf(ctx, steps))
		}

		drift.Forget(target)
	}
}

// anticipateEffects makes the rest of the command wait for keel confirm, if a person at an SSH terminal is about to
// change sshd, a firewall or the network.
func (t *Transaction) anticipateEffects(d *history.Document, effects []drift.Effect) {
	if !t.mayAskForConfirmation() || !affectsRemoteAccess(d, effects) {
		return
	}

	t.ConfirmWithin = defaultConfirmWithin

	for _, c := range t.changes {
		if !c.touched {
			c.Watchdog = watchdog.Confirm
		}
	}
}

func (t *Transaction) mayAskForConfirmation() bool {
	return t.ConfirmAtTerminal && t.ConfirmWithin == 0 && !t.DryRun && t.atRemoteTerminal()
}

// isRemoteTerminal reports whether a person runs this process over SSH, on a host with systemd.
func (t *Transaction) isRemoteTerminal() bool {
	// Whoever captures the output may not see the notice.
	if t.env.Root != "/" || !report.IsTerminal(t.env.Out) || !Booted(&t.tree.View) {
		return false
	}

	login, _ := session.Of(t.tree, os.Getpid()) // the ancestors that could be read

	return login.OverSSH()
}
