package freebsd

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/freebsd/pf"
)

// checkLinks inspects the network link of each jail that is on a bridge. If a link differs from what Attach set up, its
// field Fault describes the difference. If a link cannot be inspected, its field Unknown holds the error.
func (n network) checkLinks(ctx context.Context, h *hostNet, links map[string]driver.Link) error {
	attached := func(l driver.Link) bool { return l.Bridge != "" && l.Address.IsValid() }

	pinsByBridge := map[string]pins{}
	for _, l := range links {
		if _, done := pinsByBridge[l.Bridge]; done || !attached(l) {
			continue
		}

		found, err := n.readPins(ctx, l.Bridge)
		if err != nil {
			return err
		}

		pinsByBridge[l.Bridge] = found
	}

	known := n.checkedLinks.begin()
	working := map[driver.Link]bool{}

	for name, l := range links {
		if !attached(l) {
			continue
		}

		l.Fault = hostFault(h, pinsByBridge[l.Bridge], l)
		if l.Fault == "" && !known.links[l] {
			var err error

			l.Fault, err = n.jailFault(ctx, l)
			if err != nil {
				l.Unknown = err.Error()
			}
		}

		working[l] = l.Fault == "" && l.Unknown == ""
		links[name] = l
	}

	n.checkedLinks.end(known, working)

	return ctx.Err()
}

// pins holds the static entries that bind each jail's address to its MAC, and each MAC to a bridge port. No jail can
// change them.
type pins struct {
	macs  map[netip.Addr]driver.MAC // from the ARP table
	ports map[driver.MAC]string     // from the bridge's own table
}

func (n network) readPins(ctx context.Context, bridge string) (pins, error) {
	neighbours, err := n.query(ctx, arpPath, "-n", "-i", bridge, "-a")
	if err != nil {
		return pins{}, fmt.Errorf("list the neighbours on %s: %w", bridge, err)
	}

	addresses, err := n.query(ctx, ifconfigPath, bridge, "addr")
	if err != nil {
		return pins{}, fmt.Errorf("list the MACs on %s: %w", bridge, err)
	}

	return parsePins(neighbours, addresses), nil
}

// parsePins parses the output of arp -a and of ifconfig BRIDGE addr:
//
//	? (10.0.0.5) at 02:00:5e:00:54:31 on keel0 permanent [bridge]
//	02:00:5e:00:54:31 Vlan0 kl000000000001a 0 flags=1<STATIC>
func parsePins(neighbours, addresses string) pins {
	found := pins{macs: map[netip.Addr]driver.MAC{}, ports: map[driver.MAC]string{}}

	for line := range strings.Lines(neighbours) {
		words := strings.Fields(line)
		if len(words) < 4 || !slices.Contains(words, "permanent") {
			continue
		}

		if address, err := netip.ParseAddr(strings.Trim(words[1], "()")); err == nil {
			found.macs[address] = parseMAC(words[3])
		}
	}

	for line := range strings.Lines(addresses) {
		words := strings.Fields(line)
		if len(words) > 2 && slices.Contains(parseFlags(line), "STATIC") {
			found.ports[parseMAC(words[0])] = words[2]
		}
	}

	return found
}

// hostFault returns what is wrong with the host's side of a link, or "".
func hostFault(h *hostNet, pinned pins, l driver.Link) string {
	outer := h.all[l.Name+"a"]
	bridge := h.all[l.Bridge]
	if outer == nil || !outer.up || !bridge.up {
		return "the host's interface is down"
	}

	flags := bridge.members[outer.name]
	trustsTheJail := slices.Contains(flags, "LEARNING") || slices.Contains(flags, "DISCOVER")

	switch {
	case trustsTheJail || !slices.Contains(flags, "PRIVATE"):
		return "the jail is not isolated on its bridge"
	case !outer.filtered || !bridge.filtered:
		return "the host's interface is not in the group " + pf.Group
	case pinned.macs[l.Address.Addr()] != l.MACs[1] || pinned.ports[l.MACs[1]] != outer.name:
		return "the host has not pinned the jail's address"
	default:
		return ""
	}
}

// jailFault returns what is wrong with the jail's side of a link, or "".
func (n network) jailFault(ctx context.Context, l driver.Link) (string, error) {
	inner := l.Name + "b"

	out, err := n.query(ctx, ifconfigPath, "-j", l.Jail, inner)
	if failed(err, noInterface, "not found") {
		return "the jail does not have its interface", nil
	}
	if err != nil {
		return "", err
	}

	all, err := parseInterfaces(out)
	if err != nil {
		return "", err
	}

	if fault, err := interfaceFault(all[inner], l); fault != "" || err != nil {
		return fault, err
	}

	route, err := n.query(ctx, routePath, "-j", l.Jail, "-n", "get", "default")
	if unless(err, noRoute) != nil {
		return "", err
	}

	gateway := apijail.Gateway(l.Address).Addr().String()
	if !strings.Contains(route, "gateway: "+gateway+"\n") {
		return "the jail has no default route through " + gateway, nil
	}

	return "", nil
}

// interfaceFault returns what is wrong with the jail's interface, or "".
func interfaceFault(inner *iface, l driver.Link) (string, error) {
	if inner == nil || !inner.up {
		return "the jail's interface is down", nil
	}

	addresses, err := inner.prefixes()

	switch {
	case err != nil:
		return "", err
	case !slices.Contains(addresses, netip.PrefixFrom(l.Address.Addr(), 32)):
		return "the jail's interface does not have its address", nil
	case inner.mac != l.MACs[1]:
		return "the jail's interface has the wrong MAC address", nil
	default:
		return "", nil
	}
}

// checkedLinks caches which links were found to work inside their jails. Without the cache, many jails would slow each
// other down: inspecting one jail takes two commands, and the network is listed after every step for every jail. The
// results of a full check remain valid for nine times as long as the check took. Full checks therefore take at most a
// tenth of the time.
type checkedLinks struct {
	mu   sync.Mutex
	last linkCheck
}

type linkCheck struct {
	links   map[driver.Link]bool // true for a link that worked; nil if all links must be checked
	began   time.Time
	expires time.Time
}

// begin returns the cached set of jails' network links that are known to work. Once the cache has expired, the set is
// empty, so that the caller inspects every link again.
func (c *checkedLinks) begin() linkCheck {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now() //nolint:forbidigo // measures the cost of real commands
	if now.Before(c.last.expires) {
		return c.last
	}

	return linkCheck{began: now}
}

// end caches the set of jail network links that the caller has found to work, so that the next
// listing need not inspect them again. known must be the value that begin returned.
func (c *checkedLinks) end(known linkCheck, working map[driver.Link]bool) {
	const restFactor = 9

	c.mu.Lock()
	defer c.mu.Unlock()

	if known.links == nil {
		now := time.Now() //nolint:forbidigo // as above
		known.expires = now.Add(restFactor * now.Sub(known.began))
	}

	known.links = working
	c.last = known
}
