package contract

import (
	"fmt"
	"net/netip"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// link returns a link with a name as long as those of the agent.
func link(name, owner, address, gateway string) driver.Link {
	return driver.Link{
		Name:    name,
		Jail:    owner,
		Bridge:  "keel9999",
		MACs:    [2]driver.MAC{{2, 0, 0x5e, 0, 0x53, name[13]}, {2, 0, 0x5e, 0, 0x54, name[13]}},
		Address: netip.MustParsePrefix(address),
		Gateway: netip.MustParsePrefix(gateway),
	}
}

// firstLink returns the link of the jail "ka".
func firstLink() driver.Link {
	return link("kl000000000001", "ka", "10.99.1.5/24", "10.99.1.1/24")
}

func (b *jailFixture) bridge() {
	b.Helper()
	b.do(b.d.Network.EnsureBridge(b.Context(), "keel9999"))
}

func (b *jailFixture) noBridge() {
	b.jail("ka")

	b.is(b.d.Network.Attach(b.Context(), firstLink()), driver.ErrNotFound)
	b.noLink("kl000000000001")
}

func (b *jailFixture) noJail() {
	b.bridge()

	b.is(b.d.Network.Attach(b.Context(), firstLink()), driver.ErrNotFound)
	b.noLink("kl000000000001")
	b.equal("addresses of the bridge", len(b.net().Bridges["keel9999"]), 0)
}

func (b *jailFixture) noLink(name string) {
	b.Helper()
	if l, ok := b.net().Links[name]; ok {
		b.Errorf("there is a link: %+v", l)
	}
}

func (b *jailFixture) hasLink(want driver.Link) {
	b.Helper()
	got := b.net().Links[want.Name]
	got.Gateway = want.Gateway // a host stores it on the bridge

	if got != want {
		b.Errorf("link: got %+v, want %+v", got, want)
	}
	if !slices.Contains(b.net().Bridges[want.Bridge], want.Gateway) {
		b.Errorf("the bridge has no %s: %v", want.Gateway, b.net().Bridges[want.Bridge])
	}
}

func (b *jailFixture) bridgeTwice() {
	b.attached()
	b.bridge()
	b.hasLink(firstLink())
}

func (b *jailFixture) attached() {
	b.jail("ka")
	b.bridge()

	l := firstLink()
	b.do(b.d.Network.Attach(b.Context(), l))
	b.hasLink(l)

	b.do(b.d.Network.Attach(b.Context(), l))
	b.hasLink(l)
	b.equal("addresses of the bridge", len(b.net().Bridges["keel9999"]), 1)
}

func (b *jailFixture) macs() {
	b.attached()

	before := firstLink()
	other := before
	other.MACs = [2]driver.MAC{{2, 1}, {2, 2}}

	b.do(b.d.Network.Attach(b.Context(), other))
	b.hasLink(before)
}

func (b *jailFixture) twoJails() {
	b.jail("ka")
	b.jail("kb")
	b.bridge()

	first := firstLink()
	second := link("kl000000000002", "kb", "10.99.1.6/24", "10.99.1.1/24")
	b.do(b.d.Network.Attach(b.Context(), first))
	b.do(b.d.Network.Attach(b.Context(), second))

	b.hasLink(first)
	b.hasLink(second)
}

func (b *jailFixture) twoSubnets() {
	b.jail("ka")
	b.jail("kb")
	b.bridge()

	first := firstLink()
	second := link("kl000000000002", "kb", "10.99.2.5/24", "10.99.2.1/24")
	b.do(b.d.Network.Attach(b.Context(), first))
	b.do(b.d.Network.Attach(b.Context(), second))

	b.hasLink(first)
	b.hasLink(second)
}

func (b *jailFixture) othersLink() {
	b.attached()
	b.jail("kb")

	second := link("kl000000000001", "kb", "10.99.1.6/24", "10.99.1.1/24")
	b.is(b.d.Network.Attach(b.Context(), second), driver.ErrExists)
	b.hasLink(firstLink())
}

func (b *jailFixture) otherBridge() {
	b.attached()
	b.do(b.d.Network.EnsureBridge(b.Context(), "keel9998"))

	l := firstLink()
	l.Bridge = "keel9998"
	b.is(b.d.Network.Attach(b.Context(), l), driver.ErrExists)
	b.hasLink(firstLink())
}

func (b *jailFixture) foreignLink() {
	b.jail("ka")
	b.bridge()
	b.h.Foreign(b.T, b.d, "kl000000000001")
	b.noLink("kl000000000001")

	b.is(b.d.Network.Attach(b.Context(), firstLink()), driver.ErrExists)
	b.noLink("kl000000000001")
}

func (b *jailFixture) detached() {
	b.attached()
	b.start("ka")
	b.do(b.d.Network.Detach(b.Context(), "kl000000000001"))
	b.noLink("kl000000000001")
	b.do(b.d.Network.Detach(b.Context(), "kl000000000001"))
	b.equal("alive", b.jails()["ka"].Alive, true)
}

func (b *jailFixture) orphan() {
	b.attached()
	b.do(b.d.Jails.Destroy(b.Context(), "ka"))

	if l, ok := b.net().Links["kl000000000001"]; ok {
		b.equal("owner", l.Jail, "ka")
	}

	b.do(b.d.Jails.Create(b.Context(), driver.Config{Name: "ka", Hostname: "ka", Root: b.path("ka")}))
	l := firstLink()
	b.do(b.d.Network.Attach(b.Context(), l))
	b.hasLink(l)
}

func (b *jailFixture) net() driver.Net {
	b.Helper()
	net, err := b.d.Network.List(b.Context())
	b.do(err)

	return net
}

func (b *jailFixture) pruned() {
	b.twoSubnets()
	b.do(b.d.Network.Detach(b.Context(), "kl000000000002"))
	b.do(b.d.Network.Prune(b.Context()))
	b.equal("gateways", fmt.Sprint(b.net().Bridges["keel9999"]), "[10.99.1.1/24]")
	b.equal("the bridge among the host's interfaces", len(b.net().Host["keel9999"]), 0)
}

func (b *jailFixture) published() {
	b.attached()
	l := firstLink()
	ports := []apijail.Port{{ContainerPort: 80, HostPort: 18080}, {ContainerPort: 53, HostPort: 18053, Protocol: "UDP"}}

	for _, want := range [][]apijail.Port{ports, ports[1:]} {
		b.do(b.d.Network.Publish(b.Context(), l, want))
		b.d = b.h.Restart(b.T, b.d)
		net := b.net()
		b.equal("ports", []any{fmt.Sprint(net.Ports[l.Name]), net.FirewallModified}, []any{fmt.Sprint(want), false})
	}

	b.do(b.d.Network.Detach(b.Context(), l.Name))
	b.do(b.d.Network.Prune(b.Context()))
	b.do(b.d.Network.Attach(b.Context(), l))
	b.equal("ports after pruning", len(b.net().Ports[l.Name]), 0)
}
