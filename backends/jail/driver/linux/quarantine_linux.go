package linux

import (
	"context"
	"errors"
	"net"
	"os"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
)

// quarantine implements [driver.Quarantine] with an nftables table in the jail's own network namespace, so that not
// even programs on the host can bypass it.
type quarantine struct{ *system }

func (q quarantine) Impose(_ context.Context, l driver.Link) (err error) {
	defer wrap(&err, "isolate jail", l.Jail)

	if _, err := jails(q).load(l.Jail); err != nil {
		return err
	}

	return loadTableIn(jails(q).netns(l.Jail), quarantineTable())
}

func quarantineTable() *nft.Table {
	table := nft.NewTable(nftables.TableFamilyINet, "keel-quarantine")

	input := table.Filter("input", nftables.ChainHookInput, nftables.ChainPriorityFilter)
	input(nft.From("lo"), nft.Accept())
	input(nft.Established(), nft.Accept())
	input(nft.Drop())

	return table
}

func (q quarantine) Lift(_ context.Context, l driver.Link) (err error) {
	defer wrap(&err, "end the isolation of jail", l.Jail)

	_, err = jails(q).load(l.Jail)
	if errors.Is(err, driver.ErrNotFound) {
		return nil
	}

	if err != nil {
		return err
	}

	return withNftables(jails(q).netns(l.Jail), quarantineTable().Delete)
}

// loadTableIn loads a table into the network namespace that is pinned at path, replacing any table of the same name.
func loadTableIn(path string, table *nft.Table) error {
	return withNftables(path, func(conn *nftables.Conn) error {
		_, err := table.Load(conn, nil)
		return err
	})
}

func withNftables(path string, use func(*nftables.Conn) error) error {
	namespace, err := os.Open(path)
	if err != nil {
		return err
	}
	defer namespace.Close() //nolint:errcheck // read-only

	conn, err := nftables.New(nftables.WithNetNSFd(int(namespace.Fd())))
	if err != nil {
		return err
	}

	return use(conn)
}

// Dialer returns a function that connects from inside the jail's network namespace. The quarantine cannot simply allow
// the host's address, because all other programs of the host use that address too.
func (q quarantine) Dialer(l driver.Link) driver.DialFunc {
	return func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		err = netthread.In(jails(q).netns(l.Jail), func() (err error) {
			conn, err = new(net.Dialer).DialContext(ctx, network, address)
			return err
		})

		return conn, err
	}
}

func (q quarantine) EnableLoopback(_ context.Context, jail string) (err error) {
	defer wrap(&err, "enable the loopback interface of jail", jail)

	return netthread.In(jails(q).netns(jail), func() error {
		return netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo"}})
	})
}
