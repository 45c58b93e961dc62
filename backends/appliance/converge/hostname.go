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

		// Last, so that an interrupted run still finds the old name.
		text, _ := p.read(hostnameFile)
		p.write(ctx, hostnameFile, setHostname(text, name), "0644")
	}

	if p.host.Live && p.drifted() {
		p.changes = append(p.changes, setKernelHostname(p, old, name))
	}

	if p.host.Booted() && p.exists(postfixConf) && p.exists("/usr/sbin/postfix") {
		reload := []string{"systemctl", "try-reload-or-restart", "postfix.service"}

		// An undo repeats it last, once the kernel has its name again.
		undo := host.UndoRecord{Command: reload, Deferred: true, Repeat: true}
		p.reloads = append(p.reloads, p.recording(p.systemctl(reload[1], reload[2]), undo))
	}

	return nil
}

// setKernelHostname returns the step that renames the running host, whose file had the name old.
func setKernelHostname(p *plan, old, name string) drift.Step {
	step := p.command("set the kernel host name", defaultTimeout, "hostname", name)

	switch running := conf.FirstWord(p.host.ReadFile(system.KernelHostname).Text); running {
	case "":
		return step
	case old: // an undo leaves a later edit of the file alone, and the kernel must still agree with it
		return p.undoneLastBy(step, "hostname", "-F", hostnameFile)
	default:
		return p.undoneBy(step, "hostname", "--", running)
	}
}

// setHostname returns the text of /etc/hostname with another name, and the same comments.
func setHostname(text, name string) string {
	comments := ""
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "#") {
			comments += line
		}
	}

	return appendLine(comments, name)
}

// planRename replaces the old names in the files of the mail server and in /etc/hosts.
func planRename(ctx context.Context, p *plan, old, name string) error {
	text, _ := p.read(observe.HostsFile)
	hosts := hostsFile{own: network.OwnAddresses(ctx, p.host)}

	if err := hosts.checkFree(text, name); err != nil {
		return err
	}

	r := newRenaming(old, name, hosts.fqdn(text, old), p.declaredName("fqdn"))

	// /etc/hosts comes last, so that an interrupted run still finds the old FQDN.
	p.edit(ctx, postfixConf, r.inPostfix)
	p.edit(ctx, "/etc/mailname", r.inMailname)
	p.edit(ctx, observe.HostsFile, func(text string) string { return hosts.rename(text, r) })

	return nil
}

// checkSudoAfterRename refuses a name for which sudoers has no administrator.
func checkSudoAfterRename(p *plan, name string) {
	machine, err := readAccess(p.host)
	if err != nil {
		p.warn("cannot tell whether sudo depends on the old name: " + err.Error())
		return
	}

	renamed := machine
	renamed.Name = name

	if err := machine.CheckTransition(renamed); err != nil {
		p.checkAccess(fmt.Errorf("sudoers names the host %s, so %w: add %s there", machine.Name, err, name))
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

	// The name that the host has: the declared one may have been refused, or left out with --only.
	fqdn := p.declaredName("fqdn")
	short := strings.TrimRight(p.configuredHostname(), ".")

	switch {
	case short == "" || short == "localhost":
		return errors.New("the host has no name of its own: declare instance.hostname")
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
