package firewall

import (
	"net/netip"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
)

func (n *node) encrypt() {
	n.update(func(c *Config) { c.Encrypted = []netip.Prefix{netip.MustParsePrefix("10.78.0.0/16")} })
}

func TestTunnel_isTheOnlyWay(t *testing.T) {
	t.Parallel()

	lan := newLAN(t)
	a := newNode(lan, 1)
	b := newNode(lan, 2)
	private := b.behind(lan)
	web := a.jail("web", app("shop"))
	blog := a.jail("blog", app("blog"))
	db := b.jail("db", app("shop"))

	lan.ip("address add 10.78.9.9 dev switch")
	a.encrypt()
	expect(t, "after a boot", closed(web, lan).at("10.78.9.9:80"), open(a.box, lan).at("10.78.9.9:80"))

	a.join(b)
	b.join(a)
	expect(t, "with plain routes", closed(web, db), closed(a.box, db), closed(db, web), open(web, lan))

	// To the firewall, the tunnel is only a name.
	a.ip("link add %s type veth peer name %[1]s netns %s", driver.TunnelInterface, b.path)

	for from, to := range map[*node]*node{a: b, b: a} {
		from.ip("link set %s up; route replace %s via %s dev %[1]s onlink src %[4]s",
			driver.TunnelInterface, to.gateway.Masked(), to.gateway.Addr(), from.gateway.Addr())
		from.encrypt()
	}

	a.ip("route add %s via 10.78.2.1 dev %s onlink src 10.78.1.1", private.address, driver.TunnelInterface)
	expect(t, "with a tunnel",
		open(web, db), open(db, web), open(a.box, db), open(web, db).at("10.79.0.2:80"),
		closed(blog, db), closed(db, blog), closed(a.box, private), closed(lan, db).as(web.address.String()))
}
