// Package scheduler is the control plane's state machine. It is deterministic and does no I/O.
//
// Methods change the state in memory and queue writes. The caller serialises calls, commits
// [Cluster.TakeWrites] before it reveals any result, and discards the Cluster if that fails.
// Writes are ordered so that every prefix is a valid state.
//
// Only [Cluster.Heartbeat] and [Cluster.Authenticate] need no serialisation, so nodes never wait
// for scheduling or for the store.
package scheduler

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"math"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
)

// Config holds the settings of a cluster.
type Config struct {
	ClusterCIDR, ServiceCIDR       netip.Prefix
	HeartbeatInterval, NodeTimeout time.Duration
}

// A Cluster is the state of one term.
type Cluster struct {
	config     Config
	meta       meta
	position   clusterapi.Position
	nodes      map[string]*node
	jails      map[string]*placement
	services   map[string]*service
	ingresses  map[string]*ingress
	volumes    map[string]string // node by volume
	identities map[string]clusterapi.Identity
	tokens     map[string]token // by fingerprint
	writes     []store.Write

	now          time.Duration // advanced by Tick, so clock jumps have no effect
	graceUntil   time.Duration
	tokensPruned time.Time
	dirty        bool // the next Tick has work
	network      *clusterapi.Network
	feed         *networkFeed
	routes       routeTable

	// Indexes.
	ranking         ranking
	joined          []*node // all, in a reproducible order
	held            []*node
	troubled        []*node // alive, and reporting errors
	oldestNetwork   uint64  // the revision that all live nodes have reached
	subnets         map[netip.Prefix]bool
	standalone      map[string]*placement
	reportedVolumes map[string][]string // nodes by volume

	membersMu sync.RWMutex // for changes to the maps nodes and identities, and unserialised reads
	view      atomic.Pointer[view]
}

type meta struct {
	Version                  int
	ClusterCIDR, ServiceCIDR netip.Prefix
	History                  []clusterapi.Position // the ends of earlier terms
}

const storeVersion, maxHistory = 1, 1000

// An Error is a rejected request with its HTTP status.
type Error struct {
	Status int
	Text   string
}

func (e *Error) Error() string { return e.Text }

// Errorf returns an [Error].
func Errorf(status int, format string, args ...any) error {
	return &Error{status, fmt.Sprintf(format, args...)}
}

func notFound(kind, name string) error {
	return Errorf(http.StatusNotFound, "the cluster has no %s %q", kind, name)
}

func conflict(format string, args ...any) error { return Errorf(http.StatusConflict, format, args...) }

// Load begins a term, whose name must be unique, from stored records.
func Load(config Config, term string, records map[string][]byte) (*Cluster, error) {
	c := &Cluster{
		config: config, graceUntil: config.NodeTimeout, dirty: true, ranking: newRanking(), routes: routeTable{gateways: map[netip.Prefix]netip.Addr{}},
		subnets: map[netip.Prefix]bool{}, standalone: map[string]*placement{}, reportedVolumes: map[string][]string{},
	}
	var metas map[string]meta
	var positions map[string]clusterapi.Position
	if err := cmp.Or(
		load(records, "meta/", &metas), load(records, "position/", &positions), load(records, "node/", &c.nodes), load(records, "jail/", &c.jails),
		load(records, "ingress/", &c.ingresses),
		load(records, "service/", &c.services), load(records, "volume/", &c.volumes), load(records, "identity/", &c.identities), load(records, "token/", &c.tokens),
	); err != nil {
		return nil, err
	}
	if c.meta = metas[""]; len(metas) == 0 {
		c.meta = meta{Version: storeVersion, ClusterCIDR: config.ClusterCIDR, ServiceCIDR: config.ServiceCIDR}
	}
	if c.meta.Version != storeVersion {
		return nil, fmt.Errorf("the store has format %d: upgrade keel", c.meta.Version)
	}
	if c.meta.ClusterCIDR != config.ClusterCIDR || c.meta.ServiceCIDR != config.ServiceCIDR {
		return nil, fmt.Errorf("the address ranges cannot change: use --cluster-cidr %s --service-cidr %s", c.meta.ClusterCIDR, c.meta.ServiceCIDR)
	}
	for _, name := range sorted(c.nodes) {
		c.addNode(c.nodes[name])
	}
	for _, s := range c.services {
		s.replicas, s.perNode = map[int]*placement{}, map[string]int{}
	}
	for name, p := range c.jails {
		if p.Node != "" && c.nodes[p.Node] == nil || p.Service != "" && c.services[p.Service] == nil {
			return nil, fmt.Errorf("jail %s lacks its node or service: %w", name, store.ErrCorrupt)
		}
		c.index(p)
	}
	for _, i := range c.ingresses {
		c.indexIngress(i)
	}
	last := positions[""]
	c.meta.History = append(c.meta.History[max(0, len(c.meta.History)-maxHistory):], last)
	c.position = clusterapi.Position{Term: term, Revision: last.Revision}
	c.write("meta/", c.meta)
	c.view.Store(&view{position: c.position})
	return c, nil
}

func load[T any](records map[string][]byte, prefix string, into *map[string]T) error {
	*into = map[string]T{}
	for key, data := range records {
		if name, ok := strings.CutPrefix(key, prefix); ok {
			var value T
			if err := json.Unmarshal(data, &value); err != nil {
				return fmt.Errorf("record %s: %w: %w", key, err, store.ErrCorrupt)
			}
			(*into)[name] = value
		}
	}
	return nil
}

func encode(v any) []byte {
	data, _ := json.Marshal(v) // records consist of plain data
	return data
}

func same(a, b any) bool { return bytes.Equal(encode(a), encode(b)) }

func sorted[K cmp.Ordered, V any](m map[K]V) []K {
	keys := slices.AppendSeq(slices.Grow([]K(nil), len(m)), maps.Keys(m))
	slices.Sort(keys)
	return keys
}

// write queues a record, or its deletion if value is nil.
func (c *Cluster) write(key string, value any) {
	w := store.Write{Key: key}
	if value != nil {
		w.Value = encode(value)
	}
	c.position.Revision++
	c.writes, c.dirty = append(c.writes, w), true
}

// Revision counts all writes, including queued ones.
func (c *Cluster) Revision() uint64 { return c.position.Revision }

// TakeWrites empties the queue.
func (c *Cluster) TakeWrites() []store.Write {
	writes := c.writes
	if c.writes = nil; len(writes) == 0 {
		return nil
	}
	// The position precedes the records, so that no revision is used twice. It follows the
	// history, which preserves its previous value.
	at := 0
	if writes[0].Key == "meta/" {
		at = 1
	}
	return slices.Insert(writes, at, store.Write{Key: "position/", Value: encode(c.position)})
}

// knows reports whether a position is in this store's history. It is not if the store was
// restored from an older copy, or if another control plane has taken over.
func (c *Cluster) knows(current, p clusterapi.Position) bool {
	within := func(end clusterapi.Position) bool { return p.Term == end.Term && p.Revision <= end.Revision }
	return p == clusterapi.Position{} || within(current) || slices.ContainsFunc(c.meta.History, within)
}

// Tick advances time, reads heartbeats, detects dead nodes and reconciles.
func (c *Cluster) Tick(elapsed time.Duration) {
	c.now += elapsed
	c.observeNodes()
	if !c.dirty || c.waiting() {
		return
	}
	c.dirty = false
	c.reconcileIngresses()
	c.reconcileJails()
	for _, name := range sorted(c.services) {
		if s := c.services[name]; !s.settled {
			c.reconcileService(s)
		}
	}
	c.publishNetwork()
}

// observeNodes collects heartbeats and adjusts the grace period.
func (c *Cluster) observeNodes() {
	alive, missing, arrived := 0, 0, false
	c.held, c.troubled, c.oldestNetwork = nil, nil, math.MaxUint64
	for _, n := range c.joined {
		silent := n.last.Report == nil
		c.collect(n)
		arrived = arrived || silent && n.last.Report != nil
		switch n.status {
		case clusterapi.Alive:
			alive++
			if c.oldestNetwork = min(c.oldestNetwork, n.last.Network.Revision); n.last.Network.Term != c.position.Term {
				c.oldestNetwork = 0
			}
			if len(n.report.Errors) > 0 {
				c.troubled = append(c.troubled, n)
			}
		case clusterapi.Held:
			c.held = append(c.held, n)
		default:
			missing++
		}
	}
	switch {
	case missing == 0:
		c.graceUntil = 0
	case alive == 0: // the control plane may be isolated: the first node back must not get everything
		c.graceUntil = c.now + c.config.NodeTimeout
	case !arrived || !c.waiting():
	case alive > missing: // it is reachable, and the election has already used part of the timeout
		c.graceUntil = c.now + c.config.NodeTimeout*3/5
	default:
		c.graceUntil = c.now + c.config.NodeTimeout
	}
}

// waiting reports whether scheduling is suspended until nodes have had time to report.
func (c *Cluster) waiting() bool { return c.now < c.graceUntil }

// probe hashes a name to a block of the pool, and returns the first free block from there.
func probe(pool netip.Prefix, bits int, name string, free func(netip.Addr) bool) (netip.Addr, bool) {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(name))
	blocks, base := uint32(1)<<(bits-pool.Bits()), binary.BigEndian.Uint32(pool.Addr().AsSlice())
	for i := range blocks {
		addr, _ := netip.AddrFromSlice(binary.BigEndian.AppendUint32(nil, base+((hash.Sum32()+i)%blocks)<<(32-bits)))
		if free(addr) {
			return addr, true
		}
	}
	return netip.Addr{}, false
}

// Fence queues a write without effect, so that a deposed leader cannot report "unchanged".
func (c *Cluster) Fence() { c.write("fence", nil) }
