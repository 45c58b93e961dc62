package converge

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

func planFirewall(ctx context.Context, p *plan) error {
	p.generated = true
	p.fail(p.report.Refusal())

	if !p.spec.Bool("firewall", "enabled") {
		planNoFirewall(ctx, p)
		return nil
	}

	ruleset, warnings, problem := firewall.Desired(p.host, p.Selection)
	if problem != nil {
		return errors.New(problem.Reason)
	}

	p.warn(warnings...)
	p.checkAccess(firewall.CheckSSH(ctx, p.host, p.Selection.Ports(manifest.Public, "tcp")))
	p.claim(firewall.File, firewall.Header)

	file := params{"path": firewall.File, "content": ruleset.Script(), "mode": "0600"}
	if p.host.Live {
		if !p.exists("/usr/sbin/nft") {
			return errors.New("nft is not installed: run apt-get install nftables")
		}

		file["validate"] = "nft -c -f %s"
	}

	p.ensurePath(ctx, "write "+firewall.File+" (mode 0600)", "file", file)
	planFirewallUnits(ctx, p)

	if p.drifted("derived", "firewall", "loaded") {
		load := p.command("load the ruleset", defaultTimeout, "nft", "-f", firewall.File)
		p.changes = append(p.changes, p.savingTable(load))
	}

	if len(p.changes) == 0 {
		return nil
	}

	return checkClosedPorts(ctx, p, ruleset)
}

// checkClosedPorts warns about each listening socket that the ruleset would close. Two cases are more serious: the
// ruleset closes the port of a tunnel, or drops a protocol such as VRRP that the host uses. These may cut off remote
// access, so the task is then refused unless the user has allowed a lockout.
func checkClosedPorts(ctx context.Context, p *plan, ruleset firewall.Ruleset) error {
	closed, err := ruleset.Closed(ctx, p.host)
	if err != nil {
		return err
	}

	for _, listener := range closed {
		p.warn("the ruleset closes " + listener.String())
	}

	p.checkAccess(ruleset.CheckTunnels(ctx, p.host, closed))
	p.checkAccess(firewall.CheckProtocols(p.host))

	return nil
}

// planFirewallUnits installs the systemd files that load the ruleset at boot, and again whenever nftables.service has
// flushed it.
func planFirewallUnits(ctx context.Context, p *plan) {
	p.claim(firewall.UnitFile, firewall.UnitHeader)
	p.claim(firewall.DropInFile, firewall.UnitHeader)

	if override, _ := firewall.UnitOverride(p.host); override != "" {
		p.fail(fmt.Errorf("%s overrides the unit that loads the ruleset: remove that file", override))
	}

	p.write(ctx, firewall.UnitFile, firewall.Unit, "0644")
	p.link(ctx, firewall.UnitLink, firewall.UnitFile)

	dropInChanges := p.write(ctx, firewall.DropInFile, firewall.DropIn, "0644")
	interrupted, _ := p.host.Exists(observe.PendingFile(p.id))

	if dropInChanges || interrupted {
		planDaemonReload(p)
	}
}

func planDaemonReload(p *plan) {
	if p.host.Booted() {
		p.reloads = append(p.reloads, p.command("reload systemd", defaultTimeout, "systemctl", "daemon-reload"))
	}
}

func planNoFirewall(ctx context.Context, p *plan) {
	if !p.foreign(firewall.UnitFile, firewall.UnitHeader) {
		p.remove(ctx, firewall.UnitLink)
		p.remove(ctx, firewall.UnitFile)
	}

	if !p.foreign(firewall.DropInFile, firewall.UnitHeader) {
		p.remove(ctx, firewall.DropInFile)
	}
	if !p.foreign(firewall.File, firewall.Header) {
		p.remove(ctx, firewall.File)
	}

	if p.drifted("derived", "firewall", "loaded") {
		unload := p.command("unload the ruleset", defaultTimeout, "nft", "delete", "table", "inet", "keel")
		p.changes = append(p.changes, p.savingTable(unload))
	}

	planDaemonReload(p)
}

// savingTable wraps a step so that it first saves Keel's loaded nftables table ("inet keel") in the undo log. Restoring
// the ruleset file would not be enough, because the loaded table may differ from the file.
func (p *plan) savingTable(step drift.Step) drift.Step {
	do := step.Do

	step.Do = func(ctx context.Context) (bool, error) {
		loaded, err := firewall.Loaded()
		if err != nil {
			return false, err
		}

		var table []byte
		if loaded != nil {
			table, err = p.Env.Run.Run(ctx, command.Cmd{
				Argv:  []string{"nft", "list", "table", "inet", "keel"},
				Query: true,
			})
			if err != nil {
				return false, err
			}
		}

		script := "table inet keel\ndelete table inet keel\n" + string(table)

		load := host.UndoRecord{Command: []string{"nft", "-f"}}

		err = p.Record(ctx, host.Change{UndoRecord: load, Input: strings.NewReader(script)})
		if err != nil {
			return false, err
		}

		return do(ctx)
	}

	return step
}
