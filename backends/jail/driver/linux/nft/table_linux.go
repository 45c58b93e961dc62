package nft

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// A Table describes the chains and sets of an nftables table. It must not be modified after it has been loaded.
type Table struct {
	table  *nftables.Table
	chains map[string]*chain
	sets   map[string]*Set
}

type chain struct {
	header    nftables.Chain
	rules     [][]expr.Any
	isDelayed bool
}

// NewTable returns an empty table.
func NewTable(family nftables.TableFamily, name string) *Table {
	return &Table{
		table:  &nftables.Table{Family: family, Name: name},
		chains: map[string]*chain{},
		sets:   map[string]*Set{},
	}
}

// An AddRule appends a rule, which consists of matches and actions, to its chain.
type AddRule func(parts ...Part)

// Chain adds a regular chain, which only runs when another chain jumps to it.
func (t *Table) Chain(name string) AddRule { return t.addChain(nftables.Chain{Name: name}) }

// Filter adds a base chain whose policy is to accept.
func (t *Table) Filter(name string, hook *nftables.ChainHook, priority *nftables.ChainPriority) AddRule {
	return t.addChain(nftables.Chain{Name: name, Type: nftables.ChainTypeFilter, Hooknum: hook, Priority: priority})
}

// NAT adds a base chain for NAT. The chain has the priority of source NAT at the postrouting hook, and the priority of
// destination NAT at all other hooks.
func (t *Table) NAT(name string, hook *nftables.ChainHook) AddRule {
	priority := nftables.ChainPriorityNATDest
	if *hook == *nftables.ChainHookPostrouting {
		priority = nftables.ChainPriorityNATSource
	}

	return t.addChain(nftables.Chain{Name: name, Type: nftables.ChainTypeNAT, Hooknum: hook, Priority: priority})
}

func (t *Table) addChain(header nftables.Chain) AddRule {
	header.Table = t.table

	added := &chain{header: header}
	t.chains[header.Name] = added

	return func(parts ...Part) { added.rules = append(added.rules, slices.Concat(parts...)) }
}

// Delay makes the named chain take effect after the table's other chains when the table is loaded,
// and stop first when the table is deleted. Use it for a chain that assumes that the other chains
// have already checked a packet.
//
// One transaction is not enough for that: a packet in flight could pass the first hook before the
// table is loaded, and the last hook afterwards.
func (t *Table) Delay(chain string) { t.chains[chain].isDelayed = true }

// Include adds the chains and sets of another Table to this one. Both must describe the same table in the kernel.
func (t *Table) Include(part *Table) {
	maps.Copy(t.chains, part.chains)
	maps.Copy(t.sets, part.sets)
}

// Has reports whether there is a chain or a set with the given name.
func (t *Table) Has(name string) bool { return t.chains[name] != nil || t.sets[name] != nil }

// A Set is an nftables set or map. In the keys and values of a concatenated type, each field must be padded to four
// bytes.
type Set struct {
	header   nftables.Set
	elements map[string]string
}

// Set adds a set.
func (t *Table) Set(name string, key nftables.SetDatatype) *Set {
	return t.addSet(nftables.Set{Name: name, KeyType: key})
}

// Map adds a map. With nftables.TypeVerdict, its values are the names of chains to jump to.
func (t *Table) Map(name string, key, value nftables.SetDatatype) *Set {
	return t.addSet(nftables.Set{Name: name, KeyType: key, IsMap: true, DataType: value})
}

// DynamicSet adds a set that rules fill at run time. Its elements are not part of the Table, so Load and IsLoaded
// ignore them.
func (t *Table) DynamicSet(name string, key nftables.SetDatatype, size uint32, timeout time.Duration) {
	t.addSet(nftables.Set{Name: name, KeyType: key, Dynamic: true, Size: size, HasTimeout: true, Timeout: timeout})
}

func (t *Table) addSet(header nftables.Set) *Set {
	header.Table = t.table
	// Use a fixed ID, because the library's ID counter is not safe for concurrent use. Rules refer to sets by name, so
	// the ID need not be unique.
	header.ID = 1

	added := &Set{header: header, elements: map[string]string{}}
	t.sets[header.Name] = added

	return added
}

// Add adds an element. The value must be nil unless the set is a map.
func (s *Set) Add(key, value []byte) { s.elements[string(key)] = string(value) }

func (s *Set) hasVerdicts() bool { return s.header.DataType == nftables.TypeVerdict }

// without returns the elements of this set that the other set lacks, or maps to a different value. The other set may be
// nil.
func (s *Set) without(other *Set) (elements []nftables.SetElement) {
	var others map[string]string
	if other != nil {
		others = other.elements
	}

	for key, value := range s.elements {
		if its, exists := others[key]; exists && its == value {
			continue
		}

		element := nftables.SetElement{Key: []byte(key), Val: []byte(value)}
		if s.hasVerdicts() {
			element.VerdictData = &expr.Verdict{Kind: expr.VerdictJump, Chain: value}
		}

		elements = append(elements, element)
	}

	return elements
}

// Delete removes the table from the kernel, if it is there.
func (t *Table) Delete(conn *nftables.Conn) error {
	conn.DelTable(conn.AddTable(t.table))

	return conn.Flush()
}

// Load updates the kernel from the old table to this one, and returns the names of the chains that it has written. If
// the old table is nil, Load replaces the whole table. A chain or set that is in both tables must be of the same kind
// in both, because Load only updates its rules or elements.
func (t *Table) Load(conn *nftables.Conn, old *Table) (written []string, err error) {
	if old == nil {
		old = &Table{}

		conn.DelTable(conn.AddTable(t.table))
		conn.AddTable(t.table)
	}

	for _, name := range t.creationOrder() {
		switch before := old.chains[name]; {
		case before == nil:
			conn.AddChain(&t.chains[name].header)
		case reflect.DeepEqual(before.rules, t.chains[name].rules):
			continue
		default:
			conn.FlushChain(&before.header)
		}

		written = append(written, name)
	}

	for _, name := range slices.Sorted(maps.Keys(t.sets)) {
		if err := t.sets[name].load(conn, old.sets[name]); err != nil {
			return nil, err
		}
	}

	return written, t.commit(conn, old, written)
}

// creationOrder returns the names of the chains, beginning with those that must be removed first (see [Table.Delay]).
// When the table is deleted, the kernel removes the hooks in the order in which the chains were created.
func (t *Table) creationOrder() (names []string) {
	for _, name := range slices.Sorted(maps.Keys(t.chains)) {
		if t.chains[name].isDelayed {
			names = slices.Insert(names, 0, name)
		} else {
			names = append(names, name)
		}
	}

	return names
}

// commit adds the rules of the named chains, and sends the transaction. Two kinds of chains get their rules afterwards,
// each in a separate transaction: those that must take effect last (see [Table.Delay]), and those that masquerade to a
// port range.
func (t *Table) commit(conn *nftables.Conn, old *Table, written []string) error {
	var late []*chain

	for _, name := range written {
		c := t.chains[name]
		if c.isDelayed || c.hasPortRange() {
			late = append(late, c)
			continue
		}

		for _, rule := range c.rules {
			conn.AddRule(&nftables.Rule{Table: t.table, Chain: &c.header, Exprs: rule})
		}
	}

	t.deleteRest(conn, old)

	if err := conn.Flush(); err != nil {
		return err
	}

	for _, c := range slices.Backward(late) {
		if c.isDelayed {
			awaitPackets()
		}

		if err := c.appendRules(conn); err != nil {
			return err
		}
	}

	return nil
}

func (s *Set) load(conn *nftables.Conn, old *Set) error {
	// All elements in a message are sent as one netlink attribute, which is limited to 64 KiB.
	const perMessage = 256

	if s == old {
		return nil
	}

	var removed []nftables.SetElement

	if old != nil {
		for _, element := range old.without(s) {
			removed = append(removed, nftables.SetElement{Key: element.Key})
		}
	} else if err := conn.AddSet(&s.header, nil); err != nil {
		return err
	}

	for batch := range slices.Chunk(removed, perMessage) {
		if err := conn.SetDeleteElements(&s.header, batch); err != nil {
			return err
		}
	}

	for batch := range slices.Chunk(s.without(old), perMessage) {
		if err := conn.SetAddElements(&s.header, batch); err != nil {
			return err
		}
	}

	return nil
}

// deleteRest deletes the chains and sets that only the old table has. It deletes rules first, then sets, then chains,
// because the kernel refuses to delete an object that is still referenced.
func (t *Table) deleteRest(conn *nftables.Conn, old *Table) {
	var chains []*nftables.Chain

	for name, unused := range old.chains {
		if t.chains[name] == nil {
			chains = append(chains, &unused.header)
			conn.FlushChain(&unused.header)
		}
	}

	for name, unused := range old.sets {
		if t.sets[name] == nil {
			conn.DelSet(&unused.header)
		}
	}

	for _, unused := range chains {
		conn.DelChain(unused)
	}
}

// Equal reports whether two tables have the same rules and set elements, so that Load would have nothing to send.
func (t *Table) Equal(other *Table) bool {
	sameElements := func(a, b *Set) bool { return a == b || maps.Equal(a.elements, b.elements) }
	sameRules := func(a, b *chain) bool { return reflect.DeepEqual(a.rules, b.rules) }

	return maps.EqualFunc(t.sets, other.sets, sameElements) && maps.EqualFunc(t.chains, other.chains, sameRules)
}
