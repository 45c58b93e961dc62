package transaction

import (
	"context"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/netstate"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// defaultConfirmWithin is enough to find another terminal and a second factor.
const defaultConfirmWithin = 5 * time.Minute

// The units and packages of SSH servers, firewalls and the network.
const (
	sshServers      = `sshd?|openssh-server|dropbear`
	firewalls       = `nftables|ip6?tables|(iptables|netfilter)-persistent|ufw|firewalld|pf`
	networkServices = `networking|network|systemd-networkd|NetworkManager|network-manager|wg-quick|openvpn(-server|-client)?|tailscaled?`
)

// commandStart matches what precedes a program in a script.
const commandStart = `(^|[\s;&|(]|bin/)`

// These match the files, objects and commands that decide whether an SSH connection reaches the host and is accepted.
// Keel does not predict what a change to them does: a new login shows that.
var (
	ofSSH = regexp.MustCompile(patternOf(sshServers,
		`/etc/(ssh/(sshd_config|ssh_host_|[\w-]*(principals|ca|keys|revoked))|dropbear/|pam\.d/sshd|security/access\.|hosts\.(allow|deny))`))
	ofFirewall = regexp.MustCompile(patternOf(firewalls,
		`/etc/(nftables|iptables|ufw|firewalld)/`,
		commandStart+`(nft|ip6?tables(-restore)?|ufw|firewall-cmd|pfctl|netfilter-persistent)\s`))
	ofNetwork = regexp.MustCompile(patternOf(networkServices,
		`/etc/(netplan|network|NetworkManager|openvpn|wireguard|systemd/network|sysconfig/network-scripts)(/|$)`,
		netstate.Sysctls,
		commandStart+`(netplan|nmcli|networkctl|ifup|ifdown|wg-quick)\s`,
		commandStart+`ip (-\S+ )*(link|addr|address|route|rule) (add|del|set|flush|replace|change)`))
)

// patternOf returns an expression for the files, units and packages of services, and for the further alternatives.
func patternOf(services string, further ...string) string {
	return strings.Join(append(further,
		`/(etc|etc/default|etc/sysconfig|systemd/system)/(`+services+`)([.@]|$)`,
		`^(unit|package) (`+services+`)([.@]|$)`,
		`\b(systemctl|service) ([^;&|\n]* )?(`+services+`)([.@\s;]|$)`,
	), "|")
}

// credentials matches the files with which an account logs in and becomes root.
var credentials = regexp.MustCompile(`/(authorized_keys2?|sudoers(\.d/.*)?)$`)

// affectsRemoteAccess reports whether a document that has these effects changes sshd, a firewall or the network.
func affectsRemoteAccess(d *history.Document, effects []drift.Effect) bool {
	return d.AffectsAccess || affects(ofSSH, d, effects) || affects(ofFirewall, d, effects) || affects(ofNetwork, d, effects)
}

func affects(area *regexp.Regexp, d *history.Document, effects []drift.Effect) bool {
	var texts []string
	for _, unit := range d.Units.All() {
		texts = append(texts, "unit "+unit)
	}

	for _, e := range effects {
		texts = append(texts, e.Path, e.Subject, strings.Join(e.Command, " "))

		if strings.Contains(e.Path, "/sysctl.") {
			texts = append(texts, addedSettings(e)...)
		}
	}

	return slices.ContainsFunc(slices.Compact(texts), area.MatchString)
}

// addedSettings returns the lines that an effect writes, without comments.
func addedSettings(e drift.Effect) []string {
	earlier := strings.Split(string(e.Base), "\n")

	return slices.DeleteFunc(strings.Split(string(e.Content), "\n"), func(line string) bool {
		return strings.HasPrefix(line, "#") || slices.Contains(earlier, line)
	})
}

func isRemoteEffect(e drift.Effect) bool {
	return affectsRemoteAccess(new(history.Document), []drift.Effect{e})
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

	if !report.IsTerminal(t.env.Out) && report.IsTerminal(t.env.Err) {
		_, _ = io.WriteString(t.env.Err, "This change concerns remote access, so it needs keel confirm.\n")
	}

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
	if t.env.Root != "/" || !Booted(&t.tree.View) {
		return false
	}

	login, _ := session.Of(t.tree, os.Getpid()) // the ancestors that could be read

	// A script that captures the output would hide the notice.
	return login.OverSSH() && (report.IsTerminal(t.env.Out) || login.IsTyped())
}
