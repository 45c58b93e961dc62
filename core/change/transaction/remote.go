package transaction

import (
	"context"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/netstate"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/report"
)

// defaultConfirmWithin is the default time allowed for keel confirm. It is long enough to open another terminal and to
// find a second factor for the login.
const defaultConfirmWithin = 5 * time.Minute

// Regular expressions for the names of the units and packages of SSH servers, firewalls and the network.
const (
	sshServers      = `sshd?|openssh-server|dropbear`
	firewalls       = `nftables|ip6?tables|(iptables|netfilter)-persistent|ufw|firewalld|pf`
	networkServices = `networking|network|systemd-networkd|NetworkManager|network-manager|wg-quick|openvpn(-server|-client)?|tailscaled?`
)

// commandStart matches the text that precedes the name of a program in a shell script.
const commandStart = `(^|[\s;&|(]|bin/)`

// These expressions match the files, objects and commands that decide whether an SSH connection reaches the host and is
// accepted. Keel does not try to predict the effect of changing them. Only a new login shows whether access still
// works.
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

// patternOf returns a regular expression that matches the configuration files, units, packages and service commands of
// the given services. Any further arguments are added to the expression as alternatives.
func patternOf(services string, further ...string) string {
	return strings.Join(append(further,
		`/(etc|etc/default|etc/sysconfig|systemd/system)/(`+services+`)([.@]|$)`,
		`^(unit|package) (`+services+`)([.@]|$)`,
		`\b(systemctl|service) ([^;&|\n]* )?(`+services+`)([.@\s;]|$)`,
	), "|")
}

// credentials matches the files that let an account log in or become root.
var credentials = regexp.MustCompile(`/(authorized_keys2?|sudoers(\.d/.*)?)$`)

// affectsRemoteAccess reports whether a document with the given effects changes sshd, a firewall, the network, SSH keys
// or the rules of sudo.
func affectsRemoteAccess(d *history.Document, effects []drift.Effect) bool {
	isAffected := func(area *regexp.Regexp) bool { return affects(area, d, effects) }

	return d.AffectsAccess || slices.ContainsFunc([]*regexp.Regexp{ofSSH, ofFirewall, ofNetwork, credentials}, isAffected)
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

// addedSettings returns the lines that an effect adds to a file, except for comment lines.
func addedSettings(e drift.Effect) []string {
	earlier := strings.Split(string(e.Base), "\n")

	return slices.DeleteFunc(strings.Split(string(e.Content), "\n"), func(line string) bool {
		return strings.HasPrefix(line, "#") || slices.Contains(earlier, line)
	})
}

func isRemoteEffect(e drift.Effect) bool {
	return affectsRemoteAccess(new(history.Document), []drift.Effect{e})
}

// touchesAccess reports whether a recorded change concerns how administrators log in: sshd, a firewall, the network,
// SSH keys or the rules of sudo.
func touchesAccess(c host.Change) bool {
	effect := drift.Effect{Path: c.Path(), Subject: c.Subject, Command: c.Command}
	return !c.IsOwn() && isRemoteEffect(effect)
}

// Anticipate checks, before anything is changed, whether one of the targets could cut off the
// user's SSH access. If so, all changes of the command will be rolled back unless the user runs
// keel confirm.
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

		// Ignore an error here, because the real run of the target reports it.
		if steps, _ := planner.Plan(ctx, res.Before); drift.Acts(steps) {
			t.anticipateEffects(DocumentOf(target), drift.EffectsOf(ctx, steps))
		}

		drift.Forget(target)
	}
}

// anticipateEffects makes the rest of the command wait for keel confirm, if a person at an SSH terminal is about to
// change how administrators log in.
func (t *Transaction) anticipateEffects(d *history.Document, effects []drift.Effect) {
	if !t.mayAskForConfirmation() || !affectsRemoteAccess(d, effects) {
		return
	}

	t.ConfirmWithin = defaultConfirmWithin

	if !report.IsTerminal(t.env.Out) && report.IsTerminal(t.env.Err) {
		_, _ = io.WriteString(t.env.Err, "This change affects remote access, so you must confirm it with keel confirm.\n")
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

	login, _ := session.Of(t.tree, os.Getpid()) // after an error, use the parent processes that were readable

	// Require a person at the terminal. A script that captures the output would hide the request to run keel confirm.
	return login.OverSSH() && (report.IsTerminal(t.env.Out) || login.IsTyped())
}
