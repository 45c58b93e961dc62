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

func (f *fixture) policy() *isolation.Policy {
	listed, err := f.machine.Driver().Network.List(f.Context())
	f.do(err)

	return &listed.Policy
}

func TestIsolation_followsTheRecord(t *testing.T) {
	f := newFixture(t)
	f.up("db", withNetwork(apijail.Network{Domain: "shop", AllowFrom: []string{"blog"}}))
	f.equal("at first", f.policy().Jails["db"].String(), "10.77.0.2/29 of shop, networks shop_default, open to blog")

	f.up("db", withNetwork(apijail.Network{Domain: "shop"}))
	f.equal("steps", f.took("db"), []string{"set the isolation rules of keel-db"})
	f.equal("after a change", f.policy().Jails["db"].String(), "10.77.0.2/29 of shop, networks shop_default")

	f.do(f.manager.RecordDelete(f.Context(), "db"))
	f.pass(0)
	f.pass(time.Minute)
	f.equal("jails", len(f.policy().Jails), 0)

	f.up("blog", withNetwork(apijail.Network{Domain: "blog"}))
	f.equal("another application's address", f.policy().Jails["blog"].Address.String(), "10.77.0.3/29")
}

func TestIsolation_precedesTheStart(t *testing.T) {
	f := newFixture(t)
	f.up("a", withNetwork(apijail.Network{Networks: []string{"back"}}))
	f.up("b", withNetwork(apijail.Network{Networks: []string{"back"}, InternalNetworks: []string{"back"}}))

	f.wrap = func(d *driver.Driver) {
		d.Isolate = func(_ context.Context, change func(*isolation.Policy)) error {
			var policy isolation.Policy
			change(&policy)
			f.equal("internal jails", len(policy.Internal()), len(policy.Jails))

			return errors.New("no firewall")
		}
	}

	f.do(f.machine.Reboot(f.Context()))
	f.start()
	f.pass(0)
	f.fails("a", "no firewall")
	f.running("a", false)
}

// withHostUsers reports jails that were started without a user namespace.
type withHostUsers struct{ driver.Jails }

func (u withHostUsers) List(ctx context.Context) (map[string]driver.Running, error) {
	all, err := u.Jails.List(ctx)
	for name, state := range all {
		state.HostUsers = true
		all[name] = state
	}

	return all, err
}

func TestUserNamespace_isNotPretended(t *testing.T) {
	f := newFixture(t)
	f.wrap = func(d *driver.Driver) { d.Jails = withHostUsers{d.Jails} }
	f.start()

	f.up("web", func(s *apijail.Spec) { s.HostUsers = new(false) })
	f.pass(time.Minute)

	f.equal("warning", f.status().Warning, "the jail runs without a user namespace until you run keel restart web")
}
