package nft

import (
	"errors"
	"net/netip"
	"os"
	"testing"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/internal/netthread"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// connectApart returns a connection to a new network namespace.
func connectApart(t *testing.T) *nftables.Conn {
	parts.Need(t, "root")

	var c *Conn

	must.NoError(t, netthread.Run(func(*os.File) (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}

		c, err = Connect()

		return err
	}))
	t.Cleanup(func() { _ = c.CloseLasting() })

	return c.Conn
}

// admitting returns a table that accepts some sources, and has a verdict for the others.
func admitting(otherwise Part, sources ...string) *Table {
	table := NewTable(nftables.TableFamilyIPv4, "test")

	allowed := table.Set("allowed", nftables.TypeIPAddr)
	for _, source := range sources {
		allowed.Add(netip.MustParseAddr(source).AsSlice(), nil)
	}

	rule := table.Filter("forward", nftables.ChainHookForward, nftables.ChainPriorityFilter)
	rule(Source.InSet("allowed"), Accept())
	rule(otherwise)

	return table
}

func TestTable_noticesAndCorrectsEachDifference(t *testing.T) {
	conn := connectApart(t)
	want := admitting(Drop(), "192.0.2.1")

	withChain := admitting(Drop(), "192.0.2.1")
	withChain.Chain("extra")(Accept())

	written, err := want.Load(conn, nil)
	must.NoError(t, err)

	digests, err := want.Digests(conn, written, nil)
	must.NoError(t, err)

	for name, other := range map[string]*Table{
		"one more source": admitting(Drop(), "192.0.2.1", "192.0.2.2"),
		"another source":  admitting(Drop(), "192.0.2.2"),
		"no source":       admitting(Drop()),
		"another verdict": admitting(Accept(), "192.0.2.1"),
		"one more chain":  withChain,
		"nothing":         NewTable(nftables.TableFamilyIPv4, "test"),
	} {
		for _, step := range []struct{ from, to *Table }{{want, other}, {other, want}} {
			_, loadErr := step.to.Load(conn, step.from)
			isLoaded, err := want.IsLoaded(conn, digests)
			must.NoError(t, errors.Join(loadErr, err))

			if isBack := step.to == want; isLoaded != isBack || want.Equal(step.to) != isBack {
				t.Errorf("%s: corrected: %t; loaded: %t", name, isBack, isLoaded)
			}
		}
	}
}
