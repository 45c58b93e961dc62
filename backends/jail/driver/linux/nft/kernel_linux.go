package nft

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// headerSize is the size of struct nfgenmsg, which precedes the attributes of a message.
const headerSize = 4

func messageType(kind int) netlink.HeaderType {
	return netlink.HeaderType(unix.NFNL_SUBSYS_NFTABLES<<8 | kind)
}

// A Conn is a long-lived connection to nftables. It is not safe for concurrent use, and must not be reused after an
// error.
type Conn struct {
	*nftables.Conn

	socket *netlink.Conn
}

// Connect opens a connection whose socket buffers are large enough for a transaction with thousands of rules. Close it
// with CloseLasting.
func Connect() (_ *Conn, err error) {
	const size = 32 << 20

	c := &Conn{}

	c.Conn, err = nftables.New(nftables.AsLasting(), nftables.WithSockOptions(func(socket *netlink.Conn) error {
		c.socket = socket

		return errors.Join(socket.SetReadBuffer(size), socket.SetWriteBuffer(size))
	}))
	if err != nil {
		return nil, err
	}

	return c, nil
}

// Generation returns the kernel's ruleset generation, a counter that each transaction on any table increases by one. It
// is never 0.
func (c *Conn) Generation() (uint32, error) {
	header := netlink.Header{Type: messageType(unix.NFT_MSG_GETGEN), Flags: netlink.Request}

	responses, err := c.socket.Execute(netlink.Message{Header: header, Data: make([]byte, headerSize)})
	if err != nil {
		return 0, err
	}

	for _, response := range responses {
		if id := attribute(response, unix.NFTA_GEN_ID); len(id) == 4 {
			return binary.BigEndian.Uint32(id), nil
		}
	}

	return 0, errors.New("the kernel did not report the generation number of the nftables ruleset")
}

func attribute(message netlink.Message, kind uint16) []byte {
	// The message comes from the kernel, so it is well-formed.
	attributes, _ := netlink.UnmarshalAttributes(message.Data[min(headerSize, len(message.Data)):])

	for _, a := range attributes {
		if a.Type == kind {
			return a.Data
		}
	}

	return nil
}

// awaitPackets waits until the kernel has finished processing the packets that are currently in flight. It does so by
// waiting for an RCU grace period. See membarrier(2).
func awaitPackets() {
	const cmdGlobal = 1

	if _, _, errno := unix.Syscall(unix.SYS_MEMBARRIER, cmdGlobal, 0, 0); errno != 0 {
		<-time.NewTimer(100 * time.Millisecond).C // membarrier is not available with nohz_full
	}
}

// Digests maps the name of each chain to a hash over both the rules that Keel sent and the rules that the kernel
// returned afterwards. The hash detects later edits. The two sets of rules cannot be compared directly, because the
// kernel returns rules in a slightly different form.
type Digests map[string]string

// Digests returns a hash of each chain of the table, with which later edits by other programs can
// be detected. Only the chains in written are read from the kernel and hashed. The other hashes are
// copied from earlier.
func (t *Table) Digests(conn *nftables.Conn, written []string, earlier Digests) (digests Digests, err error) {
	digests = make(Digests, len(t.chains))
	for name := range t.chains {
		digests[name] = earlier[name]
	}

	for _, name := range written {
		digests[name], err = t.chains[name].digest(conn)
		if err != nil {
			return nil, err
		}
	}

	return digests, nil
}

func (c *chain) digest(conn *nftables.Conn) (string, error) {
	loaded, err := conn.GetRules(c.header.Table, &c.header)
	if err != nil {
		return "", err
	}

	// Another program may already have changed the chain. An empty digest never matches, so the table is then repaired.
	if len(loaded) != len(c.rules) {
		return "", nil
	}

	rules := slices.Clone(c.rules)
	for _, rule := range loaded {
		rules = append(rules, rule.Exprs)
	}

	data, err := json.Marshal(rules)
	sum := sha256.Sum256(data)

	return hex.EncodeToString(sum[:12]), err
}

// IsLoaded reports whether the kernel has exactly this table.
func (t *Table) IsLoaded(conn *nftables.Conn, digests Digests) (bool, error) {
	outdated, hasRest, err := t.compare(conn, digests)

	return hasRest && outdated == nil, err
}

// AsLoaded returns the old table with which Load corrects the kernel's copy of t. If only the rules of some chains
// differ, as after an upgrade of Keel, Load then rewrites just those, and no connection notices it. Otherwise the result
// is nil, and Load replaces the whole table, which refuses connections for a moment.
func (t *Table) AsLoaded(conn *nftables.Conn, digests Digests) (*Table, error) {
	outdated, hasRest, err := t.compare(conn, digests)
	if !hasRest {
		return nil, err
	}

	loaded := &Table{table: t.table, chains: maps.Clone(t.chains), sets: t.sets}

	for _, name := range outdated {
		loaded.chains[name] = &chain{header: t.chains[name].header, rules: [][]expr.Any{nil}} // like no real chain
	}

	return loaded, nil
}

// compare returns the names of the chains that have other rules in the kernel, and reports whether the kernel has all the
// rest of the table. A chain or set that cannot be read is treated as changed and not as an error, because
// google/nftables cannot decode everything that other programs may add.
func (t *Table) compare(conn *nftables.Conn, digests Digests) (outdated []string, hasRest bool, _ error) {
	tables, err := conn.ListTablesOfFamily(t.table.Family)
	if err != nil {
		return nil, false, err
	}

	chains, err := conn.ListChainsOfTableFamily(t.table.Family)
	if err != nil {
		return nil, false, err
	}

	isActive := func(table *nftables.Table) bool { return table.Name == t.table.Name && table.Flags == 0 }
	chains = slices.DeleteFunc(chains, func(c *nftables.Chain) bool { return c.Table.Name != t.table.Name })

	if !slices.ContainsFunc(tables, isActive) || len(chains) != len(t.chains) {
		return nil, false, nil
	}

	for _, header := range chains {
		declared := t.chains[header.Name]
		if declared == nil || !declared.hasHeader(header) {
			return nil, false, nil
		}

		digest, _ := declared.digest(conn) // the digest is empty after an error
		if digest == "" || digest != digests[header.Name] {
			outdated = append(outdated, header.Name)
		}
	}

	for _, set := range t.sets {
		if !set.header.Dynamic && !set.isLoaded(conn) {
			return nil, false, nil
		}
	}

	return outdated, true, nil
}

func (c *chain) hasHeader(header *nftables.Chain) bool {
	accepts := header.Policy == nil || *header.Policy == nftables.ChainPolicyAccept

	return accepts && equal(header.Hooknum, c.header.Hooknum) && equal(header.Priority, c.header.Priority)
}

func equal[T comparable](a, b *T) bool { return a == b || (a != nil && b != nil && *a == *b) }

func (s *Set) isLoaded(conn *nftables.Conn) bool {
	differs := func(element nftables.SetElement) bool {
		value, exists := s.elements[string(element.Key)]
		if s.hasVerdicts() { // the library does not decode verdicts, so search for the chain's name
			return !exists || !bytes.Contains(element.Val, []byte(value+"\x00"))
		}

		return !exists || value != string(element.Val)
	}

	loaded, err := conn.GetSetElements(&s.header)

	return err == nil && len(loaded) == len(s.elements) && !slices.ContainsFunc(loaded, differs)
}

// Elements returns the elements that the kernel has in one of the table's sets.
func (t *Table) Elements(conn *nftables.Conn, set string) ([]nftables.SetElement, error) {
	return conn.GetSetElements(&t.sets[set].header)
}

// A Monitor receives the kernel's notifications about changes to nftables, like nft monitor.
type Monitor struct{ socket *netlink.Conn }

// NewMonitor returns a Monitor for all changes from now on.
func NewMonitor() (Monitor, error) {
	socket, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{Groups: 1 << (unix.NFNLGRP_NFTABLES - 1)})

	return Monitor{socket}, err
}

// Close closes the Monitor, and interrupts a running AwaitDeletion.
func (m Monitor) Close() error { return m.socket.Close() }

// AwaitDeletion waits for a table to be deleted. It returns true after a deletion, and false after the timeout. It also
// returns true after any other error, because a deletion may then have been missed.
func (m Monitor) AwaitDeletion(table string, timeout time.Duration) bool {
	_ = m.socket.SetReadDeadline(time.Now().Add(timeout)) //nolint:forbidigo // deadlines follow the real clock

	isDeletion := func(event netlink.Message) bool {
		return event.Header.Type == messageType(unix.NFT_MSG_DELTABLE) &&
			string(attribute(event, unix.NFTA_TABLE_NAME)) == table+"\x00"
	}

	for {
		events, err := m.socket.Receive()
		if err != nil || slices.ContainsFunc(events, isDeletion) {
			return !errors.Is(err, os.ErrDeadlineExceeded) // a buffer overflow may have hidden a deletion
		}
	}
}
