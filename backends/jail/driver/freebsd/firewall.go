package freebsd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/freebsd/pf"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/statefile"
)

// A firewall manages Keel's pf anchor, the named set of rules that isolates jails and publishes their ports. Its
// methods are safe for concurrent use.
type firewall struct{ *system }

func (f firewall) file() string { return cmp.Or(f.RunDir, f.Dir) + "/anchor.json" }

// read loads the saved settings from which Keel's pf rules are generated. exists is false if Keel
// has loaded no rules since the host booted.
func (f firewall) read() (r anchorState, exists bool, err error) {
	err = stateFormat().LoadFile(f.file(), &r)
	if err != nil || r.Links == nil {
		r = anchorState{Links: map[string]redirect{}}
	}

	switch {
	case statefile.IsMissing(err):
		return r, false, nil
	case statefile.IsCorrupt(err):
		return r, true, nil // start empty; every jail adds itself to the policy and publishes its ports again
	default:
		return r, true, err
	}
}

// unlessNoPF returns nil if the error only says that the kernel module pf.ko is not loaded. It recognizes the messages
// of pfctl on FreeBSD 14 and 15, and returns other errors unchanged.
func unlessNoPF(err error) error {
	return unless(err, "/dev/pf: No such file or directory", "Failed to open netlink")
}

// loaded returns the rules and table names that are currently in the anchor, as pfctl prints them.
func (f firewall) loaded(ctx context.Context) (text string, err error) {
	for _, part := range []string{"nat", "rules", "Tables"} {
		out, err := f.query(ctx, pfctlPath, "-a", pf.Anchor, "-s", part)
		if err != nil {
			// pfctl reports these errors for an anchor that was never referenced or loaded, which is the same as empty.
			return "", unless(unlessNoPF(err), "DIOCGETRULES: Invalid argument", "DIOCGETRULES: No such file", "does not exist")
		}

		if part == "Tables" {
			out = tablesInUse(out, text)
		}

		text += out
	}

	return text, nil
}

// tablesInUse filters a list of table names down to those that the rules refer to. This is needed because pf keeps
// listing the tables of replaced rules until it has purged those rules. That takes a few seconds, or as long as one of
// their connections lasts.
func tablesInUse(names, rules string) string {
	isUnused := func(name string) bool { return !strings.Contains(rules, "<"+name+">") }

	return strings.Join(slices.DeleteFunc(strings.Fields(names), isUnused), "\n")
}

// ruleset returns the host's main pf ruleset, or nil if pf is disabled or not loaded.
func (f firewall) ruleset(ctx context.Context) (*pf.Ruleset, error) {
	info, err := f.query(ctx, pfctlPath, "-s", "info")
	if err := unlessNoPF(err); err != nil || !strings.Contains(info, "Status: Enabled") {
		return nil, err
	}

	translation, translationErr := f.query(ctx, pfctlPath, "-s", "nat")
	filter, filterErr := f.query(ctx, pfctlPath, "-s", "rules")
	interfaces, interfacesErr := f.query(ctx, pfctlPath, "-v", "-s", "Interfaces")

	if err := errors.Join(translationErr, filterErr, interfacesErr); err != nil {
		return nil, err
	}

	return &pf.Ruleset{Translation: translation, Filter: filter, Interfaces: interfaces}, nil
}

// remedy returns what an operator must do so that pf applies Keel's rules, or "" if it already does.
func (f firewall) remedy(ctx context.Context) (string, error) {
	rules, err := f.ruleset(ctx)

	switch {
	case err != nil:
		return "", err
	case rules == nil:
		return "run keel apply -f " + recipe, nil
	case strings.TrimSpace(rules.Translation+rules.Filter) == "":
		return "pf has no rules: run service pf reload, which shows errors in /etc/pf.conf; on a new host, " +
			"run keel apply -f " + recipe, nil
	default:
		return rules.Remedy(), nil
	}
}

const ineffective = "pf is off or bypasses the anchor " + pf.Anchor + ", which isolates jails and publishes their ports: "

// require returns an error if pf is off or bypasses Keel's anchor. The error tells the operator how to fix that.
func (f firewall) require(ctx context.Context) error {
	remedy, err := f.remedy(ctx)
	if remedy != "" {
		return errors.New(ineffective + remedy)
	}

	return err
}

// list fills in the firewall fields of net. It sets the isolation policy and the published ports
// only if pf is really applying Keel's rules, unmodified.
func (f firewall) list(ctx context.Context, net *driver.Net) error {
	f.anchorMu.Lock()
	defer f.anchorMu.Unlock()

	r, exists, err := f.read()
	if !exists || err != nil {
		return err
	}

	rules, err := f.ruleset(ctx)
	if rules == nil || rules.Remedy() != "" {
		return err
	}

	net.Blocked, net.PortsBlocked = rules.Obstacle()

	loaded, err := f.loaded(ctx)
	if err != nil {
		return err
	}

	net.FirewallModified = r.fingerprint(loaded) != r.Loaded
	if net.FirewallModified {
		return nil
	}

	net.Policy = r.Filter.Policy
	net.Ports = map[string][]apijail.Port{}

	for link, to := range r.Links {
		if net.Links[link].Address.Addr() == to.Address {
			net.Ports[link] = to.Ports
		}
	}

	return nil
}

// isolate edits the policy that says which jails may connect to each other, and loads it into pf. If the change adds a
// jail and pf would not protect it, isolate fails, so that the jail does not start. Removing a jail does not require a
// working pf.
func (f firewall) isolate(ctx context.Context, change func(*isolation.Policy)) error {
	err := f.update(ctx, func(s *anchorState) { change(&s.Filter.Policy) })
	if err != nil {
		return err
	}

	var added isolation.Policy
	change(&added)

	if len(added.Jails) == 0 {
		return nil
	}

	return f.require(ctx)
}

func (f firewall) requireTunnel(ctx context.Context, ranges []netip.Prefix) error {
	err := f.update(ctx, func(s *anchorState) { s.Filter.Encrypted = ranges })
	if err != nil || len(ranges) == 0 {
		return err
	}

	// The host probes replicas even before the cluster is set up, and those packets must not follow the default route.
	return network(f).addFallbackRoute(ctx, ranges[0])
}

func (f firewall) setCluster(ctx context.Context, c driver.Cluster) error {
	peers := map[netip.Prefix]netip.Addr{}
	maps.Copy(peers, c.Routes)

	if c.Mesh != nil {
		for subnet := range c.Mesh.Peers {
			peers[subnet] = netip.Addr{}
		}
	}

	return f.update(ctx, func(s *anchorState) {
		s.Filter.Cluster = pf.Cluster{Jails: c.Jails, Services: c.Services, Subnet: c.Subnet, Peers: peers, Frontends: c.Frontends}
	})
}

func (n network) Publish(ctx context.Context, l driver.Link, ports []apijail.Port) error {
	if len(ports) > 0 {
		if err := firewall(n).require(ctx); err != nil {
			return err
		}
	}

	return firewall(n).update(ctx, func(s *anchorState) {
		delete(s.Links, l.Name)
		if len(ports) > 0 {
			s.Links[l.Name] = newRedirect(l, ports)
		}
	})
}

// update lets change edit the saved firewall settings, and loads the resulting rules into pf. It
// skips the load if neither the settings nor the rules in the kernel have changed.
func (f firewall) update(ctx context.Context, change func(*anchorState)) error {
	f.anchorMu.Lock()
	defer f.anchorMu.Unlock()

	before, exists, err := f.read()
	if err != nil {
		return err
	}

	after := before
	after.Links = maps.Clone(before.Links)
	change(&after)

	if !exists && after.isEmpty() {
		return nil
	}

	if before.equals(after) {
		loaded, err := f.loaded(ctx)
		if err != nil || before.fingerprint(loaded) == before.Loaded {
			return err
		}
	}

	return f.load(ctx, before, after)
}

// load replaces Keel's pf rules, and ends the tracked connections that the new rules forbid or redirect elsewhere. It
// saves a hash of the loaded rules last. An interrupted load leaves no hash, so it shows up as drift and is repeated.
func (f firewall) load(ctx context.Context, before, after anchorState) error {
	after.Loaded = ""
	if err := saveState(ctx, f.file(), after); err != nil {
		return err
	}

	// pfctl replaces the anchor in one transaction.
	argv := []string{pfctlPath, "-a", pf.Anchor, "-o", "none", "-f", "-"}

	_, err := f.Run.Run(ctx, command.Cmd{Argv: argv, Stdin: after.rules(), Timeout: timeout})
	if unlessNoPF(err) != nil {
		return fmt.Errorf("load pf anchor %s: %w", pf.Anchor, err)
	}

	// If forbidden flows remain, leave the fingerprint empty. The next update then loads the rules again and ends more
	// of them.
	if done, err := f.endStaleFlows(ctx, before, after); !done {
		return err
	}

	loaded, err := f.loaded(ctx)
	if err != nil {
		return err
	}

	after.Loaded = after.fingerprint(loaded)

	return saveState(ctx, f.file(), after)
}
