package converge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/backends/appliance/observe/network"
	"github.com/tlspu/keel/backends/appliance/observe/system"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

const (
	hostnameFile = "/etc/hostname"
	postfixConf  = "/etc/postfix/main.cf"
)

func (p *plan) declaredName(key string) string {
	return strings.TrimRight(strings.TrimSpace(p.spec.Text("instance", key)), ".")
}

func (p *plan) configuredHostname() string {
	text, _ := p.read(hostnameFile)
	return conf.FirstWord(strings.Join(conf.Lines(text), "\n"))
}

func planHostname(ctx context.Context, p *plan) error {
	name := p.declaredName("hostname")
	old := p.configuredHostname()

	if !strings.EqualFold(strings.TrimRight(old, "."), name) {
		if old != "" && firstLabel(old) != "localhost" {
			p.fail(planRename(ctx, p, old, name))
			checkSudoAfterRename(p, name)
		}

		// Write /etc/hostname last. If this run is interrupted, the next run reads the old name from that file.
		text, _ := p.read(hostnameFile)
		p.write(ctx, hostnameFile, setHostname(text, name), "0644")
	}

	if p.host.Live && p.drifted() {
		p.changes = append(p.changes, setKernelHostname(p, old, name))
	}

	if p.host.Booted() && p.exists(postfixConf) && p.exists("/usr/sbin/postfix") {
		reload := []string{"systemctl", "try-reload-or-restart", "postfix.service"}

		// An undo reloads Postfix again as its last action, after the old kernel host name has been restored.
		undo := host.UndoRecord{Command: reload, Deferred: true, Repeat: true}
		p.reloads = append(p.reloads, p.recording(p.systemctl(reload[1], reload[2]), undo))
	}

	return nil
}

// setKernelHostname returns the step that sets the running kernel's host name to name, and records
// how keel undo can revert that. old is the name in /etc/hostname before the change.
func setKernelHostname(p *plan, old, name string) drift.Step {
	step := p.command("set the kernel host name", defaultTimeout, "hostname", name)

	switch running := conf.FirstWord(p.host.ReadFile(system.KernelHostname).Text); running {
	case "":
		return step
	// The kernel and /etc/hostname agreed, and must agree after an undo too. An undo keeps the file if someone has
	// edited it since, so read the name from the file instead of restoring the old one.
	case old:
		return p.undoneLastBy(step, "hostname", "-F", hostnameFile)
	default:
		return p.undoneBy(step, "hostname", "--", running)
	}
}

// setHostname replaces the host name in the text of /etc/hostname, and returns the new text. Comment lines are
// preserved.
func setHostname(text, name string) string {
	comments := ""
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "#") {
			comments += line
		}
	}

	return appendLine(comments, name)
}

// planRename replaces the old host name and FQDN in Postfix's main.cf, /etc/mailname and /etc/hosts.
func planRename(ctx context.Context, p *plan, old, name string) error {
	text, _ := p.read(observe.HostsFile)
	hosts := hostsFile{own: network.OwnAddresses(ctx, p.host)}

	if err := hosts.checkFree(text, name); err != nil {
		return err
	}

	r := newRenaming(old, name, hosts.fqdn(text, old), p.declaredName("fqdn"))

	// Edit /etc/hosts last. If this run is interrupted, the next run reads the old FQDN from that file.
	p.edit(ctx, postfixConf, r.inPostfix)
	p.edit(ctx, "/etc/mailname", r.inMailname)
	p.edit(ctx, observe.HostsFile, func(text string) string { return hosts.rename(text, r) })

	return nil
}

// checkSudoAfterRename checks that an administrator can still use sudo after the host is renamed. A rule in sudoers may
// apply only to a host with the old name. If the last administrator would lose sudo, the rename is refused, unless the
// user has passed --allow-lockout or --confirm-within.
func checkSudoAfterRename(p *plan, name string) {
	machine, err := readAccess(p.host)
	if err != nil {
		p.warn("cannot tell whether the sudo rules depend on the old host name: " + err.Error())
		return
	}

	renamed := machine
	renamed.Name = name

	if err := machine.CheckTransition(renamed); err != nil {
		p.checkAccess(fmt.Errorf(
			"the sudoers rules refer to the old host name %s, so %w: add %s to those rules", machine.Name, err, name))
	}
}

func firstLabel(name string) string {
	label, _, _ := strings.Cut(name, ".")
	return label
}

func planFQDN(ctx context.Context, p *plan) error {
	if !p.drifted() {
		return nil
	}

	// Take the short name from /etc/hostname, not from the spec. The change to the declared host name may have been
	// refused, or excluded with --only.
	fqdn := p.declaredName("fqdn")
	short := strings.TrimRight(p.configuredHostname(), ".")

	switch {
	case short == "" || short == "localhost":
		return errors.New("the host name is unset or localhost: declare instance.hostname")
	case !strings.Contains(fqdn, "."):
		return fmt.Errorf("%s has no domain: declare a name such as %[1]s.example.org", fqdn)
	}

	text, _ := p.read(observe.HostsFile)
	hosts := hostsFile{own: network.OwnAddresses(ctx, p.host)}

	for _, name := range []string{short, fqdn} {
		if err := hosts.checkFree(text, name); err != nil {
			return err
		}
	}

	address := cmp.Or(p.spec.StaticAddress("ipv6"), "127.0.1.1")
	p.edit(ctx, observe.HostsFile, func(text string) string { return setFQDN(text, address, fqdn, short) })

	return nil
}
