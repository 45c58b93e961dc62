package derived

import (
	"context"
	"strings"

	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// publicPorts is the target that reports public ports blocked by a second firewall, ufw or firewalld. A port is public
// if Keel's ruleset opens it to everyone. If no such port is blocked, the target returns no field, and so does not
// appear in the output.
type publicPorts struct {
	host      observe.Inspector
	selection *manifest.Selection
}

func (publicPorts) ID() string { return "firewall" }

func (p publicPorts) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	h, release, err := p.host.Open()
	if err != nil {
		return nil, nil, err
	}
	defer release()

	ruleset, _ := firewall.Render(h.Spec, p.selection, nil)
	closed, problem := ruleset.ClosedByUFW(ctx, h)
	closedInZone, zone, zoneProblem := ruleset.ClosedByFirewalld(ctx, h)
	field := drift.Field{Path: drift.Path{"firewall", "public_ports"}}

	switch {
	case problem != nil:
		field.Value = *problem
	case len(closed) > 0:
		field.Value = "closed by ufw"
		field.Note = "run ufw allow " + strings.Join(closed, "; ufw allow ")
	case zoneProblem != nil:
		field.Value = *zoneProblem
	case len(closedInZone) > 0:
		field.Value = "closed by firewalld"
		field.Note = "run firewall-cmd --permanent --zone=" + zone + " --add-port=" + strings.Join(closedInZone, " --add-port=") +
			"; firewall-cmd --reload"
	default:
		return nil, nil, ctx.Err()
	}

	return drift.State{{Path: field.Path, Value: "open"}}, drift.State{field}, ctx.Err()
}
