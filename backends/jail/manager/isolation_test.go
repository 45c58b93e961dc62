package manager_test

import (
	"context"
	"errors"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
)

func withNetwork(network apijail.Network) func(*apijail.Spec) {
	return func(s *apijail.Spec) { s.Network = network }
}

func (b *fixture) policy() *isolation.Policy {
	listed, err := b.machine.Driver().Network.List(b.Context())
	b.do(err)

	return &listed.Policy
}

func TestIsolation_followsTheRecord(t *testing.T) {
	b := newFixture(t)
	b.up("db", withNetwork(apijail.Network{Domain: "shop", AllowFrom: []string{"blog"}}))
	b.equal("at first", b.policy().Jails["db"].String(), "10.77.0.2/29 of shop, networks shop_default, open to blog")

	b.up("db", withNetwork(apijail.Network{Domain: "shop"}))
	b.equal("steps", b.took("db"), []string{"set the isolation rules of keel-db"})
	b.equal("after a change", b.policy().Jails["db"].String(), "10.77.0.2/29 of shop, networks shop_default")

	b.do(b.manager.RecordDelete(b.Context(), "db"))
	b.pass(0)
	b.pass(time.Minute)
	b.equal("jails", len(b.policy().Jails), 0)

	b.up("blog", withNetwork(apijail.Network{Domain: "blog"}))
	b.equal("another application's address", b.policy().Jails["blog"].Address.String(), "10.77.0.3/29")
}

func TestIsolation_precedesTheStart(t *testing.T) {
	b := newFixture(t)
	b.up("a", withNetwork(apijail.Network{Networks: []string{"back"}}))
	b.up("b", withNetwork(apijail.Network{Networks: []string{"back"}, InternalNetworks: []string{"back"}}))

	b.wrap = func(d *driver.Driver) {
		d.Isolate = func(_ context.Context, change func(*isolation.Policy)) error {
			var policy isolation.Policy
			change(&policy)
			b.equal("internal jails", len(policy.Internal()), len(policy.Jails))

			return errors.New("no firewall")
		}
	}

	b.do(b.machine.Reboot(b.Context()))
	b.start()
	b.pass(0)
	b.fails("a", "no firewall")
	b.running("a", false)
}

// withHostUsers reports jails that were started without a user namespace.
type withHostUsers struct{ driver.Jails }

func (j withHostUsers) List(ctx context.Context) (map[string]driver.Running, error) {
	all, err := j.Jails.List(ctx)
	for name, state := range all {
		state.HostUsers = true
		all[name] = state
	}

	return all, err
}

func TestUserNamespace_isNotPretended(t *testing.T) {
	b := newFixture(t)
	b.wrap = func(d *driver.Driver) { d.Jails = withHostUsers{d.Jails} }
	b.start()

	b.up("web", func(s *apijail.Spec) { s.HostUsers = new(false) })
	b.pass(time.Minute)

	b.equal("warning", b.status().Warning, "it has no user namespace until keel restart web")
}
