package converge

import (
	"context"
	"errors"

	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/backends/appliance/manifest"
)

func planFirewall(ctx context.Context, p *plan) error {
	p.generated = true
	p.fail(p.report.Refusal())

	reload := p.drifted("derived", "firewall", "loaded")
	if !p.spec.Bool("firewall", "enabled") {
		if !p.foreign(firewall.UnitFile, firewall.UnitHeader) {
			p.remove(ctx, firewall.UnitLink)
			p.remove(ctx, firewall.UnitFile)
		}

		if !p.foreign(firewall.File, firewall.Header) {
			p.remove(ctx, firewall.File)
		}
		if reload {
			p.run("unload the ruleset", "nft", "delete", "table", "inet", "keel")
		}

		return nil
	}

	bridges, problem := firewall.GuestBridges(p.host)
	if problem != nil {
		return errors.New(problem.Reason)
	}

	ruleset, warnings := firewall.Render(p.spec, p.Selection, bridges)
	p.warn(warnings...)
	p.fail(firewall.CheckSSH(ctx, p.host, p.Selection.Ports(manifest.Public, "tcp")))
	p.claim(firewall.File, firewall.Header)
	p.claim(firewall.UnitFile, firewall.UnitHeader)

	file := params{"path": firewall.File, "content": ruleset.Script(), "mode": "0600"}
	if p.host.Live {
		if !p.exists("/usr/sbin/nft") {
			return errors.New("nft is not installed: apt-get install nftables")
		}

		file["validate"] = "nft -c -f %s"
	}

	p.ensurePath(ctx, "write "+firewall.File+" (mode 0600)", "file", file)
	p.write(ctx, firewall.UnitFile, firewall.Unit, "0644")
	p.link(ctx, firewall.UnitLink, firewall.UnitFile)

	if reload {
		p.run("load the ruleset", "nft", "-f", firewall.File)
	}

	return nil
}
