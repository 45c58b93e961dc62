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

func (f *jailFixture) bridge() {
	f.Helper()
	f.do(f.d.Network.EnsureBridge(f.Context(), "keel9999"))
}

func (f *jailFixture) noBridge() {
	f.jail("ka")

	f.is(f.d.Network.Attach(f.Context(), firstLink()), driver.ErrNotFound)
	f.noLink("kl000000000001")
}

func (f *jailFixture) noJail() {
	f.bridge()

	f.is(f.d.Network.Attach(f.Context(), firstLink()), driver.ErrNotFound)
	f.noLink("kl000000000001")
	f.equal("addresses of the bridge", len(f.net().Bridges["keel9999"]), 0)
}

func (f *jailFixture) noLink(name string) {
	f.Helper()
	if l, ok := f.net().Links[name]; ok {
		f.Errorf("there is a link: %+v", l)
	}
}

func (f *jailFixture) hasLink(want driver.Link) {
	f.Helper()
	got := f.net().Links[want.Name]
	got.Gateway = want.Gateway // a host stores it on the bridge

	if got != want {
		f.Errorf("link: got %+v, want %+v", got, want)
	}
	if !slices.Contains(f.net().Bridges[want.Bridge], want.Gateway) {
		f.Errorf("the bridge has no %s: %v", want.Gateway, f.net().Bridges[want.Bridge])
	}
}

func (f *jailFixture) bridgeTwice() {
	f.attached()
	f.bridge()
	f.hasLink(firstLink())
}

func (f *jailFixture) attached() {
	f.jail("ka")
	f.bridge()

	l := firstLink()
	f.do(f.d.Network.Attach(f.Context(), l))
	f.hasLink(l)

	f.do(f.d.Network.Attach(f.Context(), l))
	f.hasLink(l)
	f.equal("addresses of the bridge", len(f.net().Bridges["keel9999"]), 1)
}

func (f *jailFixture) macs() {
	f.attached()

	before := firstLink()
	other := before
	other.MACs = [2]driver.MAC{{2, 1}, {2, 2}}

	f.do(f.d.Network.Attach(f.Context(), other))
	f.hasLink(before)
}

func (f *jailFixture) twoJails() {
	f.jail("ka")
	f.jail("kb")
	f.bridge()

	first := firstLink()
	second := link("kl000000000002", "kb", "10.99.1.6/24", "10.99.1.1/24")
	f.do(f.d.Network.Attach(f.Context(), first))
	f.do(f.d.Network.Attach(f.Context(), second))

	f.hasLink(first)
	f.hasLink(second)
}

func (f *jailFixture) twoSubnets() {
	f.jail("ka")
	f.jail("kb")
	f.bridge()

	first := firstLink()
	second := link("kl000000000002", "kb", "10.99.2.5/24", "10.99.2.1/24")
	f.do(f.d.Network.Attach(f.Context(), first))
	f.do(f.d.Network.Attach(f.Context(), second))

	f.hasLink(first)
	f.hasLink(second)
}

func (f *jailFixture) othersLink() {
	f.attached()
	f.jail("kb")

	second := link("kl000000000001", "kb", "10.99.1.6/24", "10.99.1.1/24")
	f.is(f.d.Network.Attach(f.Context(), second), driver.ErrExists)
	f.hasLink(firstLink())
}

func (f *jailFixture) otherBridge() {
	f.attached()
	f.do(f.d.Network.EnsureBridge(f.Context(), "keel9998"))

	l := firstLink()
	l.Bridge = "keel9998"
	f.is(f.d.Network.Attach(f.Context(), l), driver.ErrExists)
	f.hasLink(firstLink())
}

func (f *jailFixture) foreignLink() {
	f.jail("ka")
	f.bridge()
	f.h.Foreign(f.T, f.d, "kl000000000001")
	f.noLink("kl000000000001")

	f.is(f.d.Network.Attach(f.Context(), firstLink()), driver.ErrExists)
	f.noLink("kl000000000001")
}

func (f *jailFixture) detached() {
	f.attached()
	f.start("ka")
	f.do(f.d.Network.Detach(f.Context(), "kl000000000001"))
	f.noLink("kl000000000001")
	f.do(f.d.Network.Detach(f.Context(), "kl000000000001"))
	f.equal("alive", f.jails()["ka"].Alive, true)
}

func (f *jailFixture) orphan() {
	f.attached()
	f.do(f.d.Jails.Destroy(f.Context(), "ka"))

	if l, ok := f.net().Links["kl000000000001"]; ok {
		f.equal("owner", l.Jail, "ka")
	}

	f.do(f.d.Jails.Create(f.Context(), driver.Config{Name: "ka", Hostname: "ka", Root: f.path("ka")}))
	l := firstLink()
	f.do(f.d.Network.Attach(f.Context(), l))
	f.hasLink(l)
}

func (f *jailFixture) net() driver.Net {
	f.Helper()
	net, err := f.d.Network.List(f.Context())
	f.do(err)

	return net
}

func (f *jailFixture) pruned() {
	f.twoSubnets()
	f.do(f.d.Network.Detach(f.Context(), "kl000000000002"))
	f.do(f.d.Network.Prune(f.Context()))
	f.equal("gateways", fmt.Sprint(f.net().Bridges["keel9999"]), "[10.99.1.1/24]")
	f.equal("the bridge among the host's interfaces", len(f.net().Host["keel9999"]), 0)
}

func (f *jailFixture) published() {
	f.attached()
	l := firstLink()
	ports := []apijail.Port{{ContainerPort: 80, HostPort: 18080}, {ContainerPort: 53, HostPort: 18053, Protocol: "UDP"}}

	for _, want := range [][]apijail.Port{ports, ports[1:]} {
		f.do(f.d.Network.Publish(f.Context(), l, want))
		f.d = f.h.Restart(f.T, f.d)
		net := f.net()
		f.equal("ports", []any{fmt.Sprint(net.Ports[l.Name]), net.FirewallModified}, []any{fmt.Sprint(want), false})
	}

	f.do(f.d.Network.Detach(f.Context(), l.Name))
	f.do(f.d.Network.Prune(f.Context()))
	f.do(f.d.Network.Attach(f.Context(), l))
	f.equal("ports after pruning", len(f.net().Ports[l.Name]), 0)
}
