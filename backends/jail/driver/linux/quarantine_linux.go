package linux

import (
	"context"
	"errors"
	"net"
	"os"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
)

// A quarantine is a table in the jail's own network namespace. One of the host would not see the frames
// between two jails on a bridge, and an operator's nft flush ruleset would remove it.
type quarantine struct{ *system }

func (q quarantine) Impose(_ context.Context, l driver.Link) (err error) {
	defer wrap(&err, "isolate jail", l.Jail)

	return q.replaceTable(l.Jail, func(rules ruleset) {
		rules.conn.AddTable(rules.table)

		input := rules.chain("input", nftables.ChainTypeFilter, nftables.ChainHookInput, nftables.ChainPriorityFilter)
		input(matchFromLoopback(), accept())
		input(matchEstablished(), accept())
		input(drop())
	})
}

func (q quarantine) Lift(_ context.Context, l driver.Link) (err error) {
	defer wrap(&err, "end the isolation of jail", l.Jail)

	err = q.replaceTable(l.Jail, func(ruleset) {})
	if errors.Is(err, driver.ErrNotFound) {
		return nil
	}

	return err
}

func (q quarantine) replaceTable(jail string, add func(ruleset)) error {
	if _, err := jails(q).load(jail); err != nil {
		return err
	}

	return jails(q).replaceTable(jail, &nftables.Table{Family: nftables.TableFamilyINet, Name: "keel-quarantine"}, add)
}

// replaceTable deletes a table in the network namespace of a jail and calls add, in one transaction.
func (j jails) replaceTable(jail string, table *nftables.Table, add func(ruleset)) error {
	namespace, err := os.Open(j.netns(jail))
	if err != nil {
		return err
	}
	defer namespace.Close() //nolint:errcheck // read-only

	conn, err := nftables.New(nftables.WithNetNSFd(int(namespace.Fd())))
	if err != nil {
		return err
	}

	rules := ruleset{conn: conn, table: table}
	conn.DelTable(conn.AddTable(rules.table))
	add(rules)

	return conn.Flush()
}

// Dialer connects from inside the jail's namespace. The host's address would also be that of its other programs.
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
