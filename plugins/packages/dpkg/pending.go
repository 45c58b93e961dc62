package dpkg

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/host"
)

// onlyWhatIsNeeded are the options of apt-get for an upgrade. Without them, an update of MariaDB once brought the
// service stunnel along, as a new recommendation.
const onlyWhatIsNeeded = "--no-install-recommends --no-auto-remove"

// The reasons in Updates.LeftOut that mean that the user does not want an update.
const (
	reasonHeld     = "held"
	reasonExcluded = "excluded"
)

// A Selection says which of the pending updates to install.
type Selection struct {
	// Names, unless it is empty, limits the upgrade to these packages and to what they need.
	Names []string
	// Security limits the upgrade to the packages with a security update, and to what they need.
	Security bool
	// AllFixes makes Updates.Fixes complete without Security, which takes a further query. Otherwise it lacks the updates
	// whose candidate does not say that it comes from a security suite.
	AllFixes bool
	// Exclude has the names of the packages that must stay as they are, and NewSeries the names of those that may change
	// their series. Both are patterns of path.Match.
	Exclude   []string
	NewSeries []string
	// ExcludeVersions has single versions to leave out, as NAME=VERSION. Such a security update still counts as missed,
	// because the user waits for the next one.
	ExcludeVersions []string
	// Forbids, if set, reports whether a pin forbids a version of a package. The version is empty for a removal.
	Forbids func(name, version string) bool
}

// A Step is one run of apt-get.
type Step struct {
	// Transaction is what apt-get does when it is run with Args. Both are nil if nothing is to be installed.
	Transaction host.Transaction
	Args        []string
}

// Updates are the pending updates of a host, divided by a Selection.
type Updates struct {
	// First keeps every package within its series, so it can always be undone.
	First Step
	// Second adds the security updates that First lacks, and the new series that the Selection allows. It includes all
	// of First, or is empty.
	Second Step
	// LeftOut maps the name of each other package with an update to the reason, such as "excluded".
	LeftOut map[string]string
	// Missed lists the security updates of those packages, unless the user has held or excluded them.
	Missed host.Transaction
	// Fixes lists the security updates of First and Second.
	Fixes host.Transaction
}

// A selector holds the state of one call of Pending.
type selector struct {
	Reader
	Selection

	db       database
	policies map[string]policy
	leftOut  map[string]string
	// pins maps the packages that apt must keep at their versions to those versions.
	pins map[string]string
	// blocked lists the packages that are left out only because of their series, or because apt keeps them back.
	blocked []string
}

// Pending selects updates from the package index as it is. The result removes no package, and respects holds.
func (r Reader) Pending(ctx context.Context, selection Selection) (u Updates, err error) {
	s := &selector{Reader: r, Selection: selection, leftOut: map[string]string{}, pins: map[string]string{}}

	s.db, err = r.database(ctx)
	if err != nil {
		return u, err
	}

	possible, err := s.possible(ctx)
	if err != nil {
		return u, err
	}

	if err := s.loadPolicies(ctx, possible); err != nil {
		return u, err
	}

	wanted := s.wanted(possible)

	u.First, err = s.step(ctx, wanted, nil)
	if err != nil {
		return u, err
	}

	u.Second = s.secondStep(ctx, wanted)
	u.LeftOut, u.Missed = s.remaining(slices.Concat(u.First.Transaction, u.Second.Transaction))

	for _, c := range u.First.Transaction.Then(u.Second.Transaction) {
		if c.From != "" && (mentionsSecurity(possible.origins[c.Name]) || s.policies[c.Name].security != "") {
			u.Fixes = append(u.Fixes, c)
		}
	}

	return u, ctx.Err()
}

// possible simulates an upgrade of all packages that may change within their series, and notes the others.
func (s *selector) possible(ctx context.Context) (simulation, error) {
	args := strings.Fields(onlyWhatIsNeeded + " --with-new-pkgs upgrade --")

	all, err := s.simulate(ctx, args...)

	for _, c := range all.changes {
		if reason := s.objection(c, false); reason != "" {
			s.leftOut[c.Name] = reason
			s.pins[c.Name] = c.From
		}
	}

	if err == nil && len(s.pins) > 0 {
		all, err = s.simulate(ctx, append(args, specs(s.pins)...)...)
	}

	for _, name := range all.keptBack {
		if s.leftOut[name] == "" {
			s.leftOut[name] = "kept back by apt"
		}
	}

	for _, name := range slices.Sorted(maps.Keys(s.leftOut)) {
		if reason := s.restriction(name); reason != "" {
			s.leftOut[name] = reason
		} else {
			s.blocked = append(s.blocked, name)
		}
	}

	return all, err
}

// specs returns the arguments of apt-get that ask for the given versions of packages.
func specs(versions map[string]string) (args []string) {
	for _, name := range slices.Sorted(maps.Keys(versions)) {
		args = append(args, name+"="+versions[name])
	}

	return args
}

// loadPolicies reads the policies of the packages for which it matters whether they have a security update.
func (s *selector) loadPolicies(ctx context.Context, possible simulation) (err error) {
	names := slices.Sorted(maps.Keys(s.leftOut))

	for _, c := range possible.changes {
		if (s.Security || s.AllFixes) && c.From != "" && !mentionsSecurity(possible.origins[c.Name]) {
			names = append(names, c.Name)
		}
	}

	s.policies, err = s.Reader.policies(ctx, names)

	return err
}

// bare returns the name of a package without its architecture.
func bare(name string) string {
	name, _, _ = strings.Cut(name, ":")
	return name
}

func (s *selector) isSelected(name string) bool {
	return s.Names == nil || slices.Contains(s.Names, bare(name))
}

// restriction returns why an upgrade must not change an installed package at all, or "".
func (s *selector) restriction(name string) string {
	isNamed := slices.Contains(s.Names, bare(name))

	switch {
	case s.db[name].held:
		return reasonHeld
	case matchesAny(s.Exclude, bare(name)):
		return reasonExcluded
	case !isNamed && bare(name) == "keel":
		return "Keel itself"
	case !isNamed && matchesAny(strings.Fields(nodePackages), bare(name)) && s.isNode():
		return "part of the Kubernetes node"
	default:
		return ""
	}
}

// objection returns why an upgrade must not make a change, or "".
func (s *selector) objection(c host.PackageChange, mayLeaveSeries bool) string {
	switch {
	case c.From == "":
		return ""
	case c.To == "":
		return "a removal"
	case s.restriction(c.Name) != "":
		return s.restriction(c.Name)
	case slices.Contains(s.ExcludeVersions, bare(c.Name)+"="+c.To):
		return c.To + " has failed before, or is excluded"
	case s.Forbids != nil && s.Forbids(c.Name, c.To):
		return "pinned by another resource"
	case leavesSeries(c) && !mayLeaveSeries:
		return c.To + " is a new series"
	default:
		return ""
	}
}

// nodePackages are patterns for the kubelet, the container runtimes, and the tools whose versions must fit theirs.
const nodePackages = "kubelet kubeadm kubectl kubernetes-cni cri-* containerd* runc crun docker-ce* docker.io moby-*"

// isNode reports whether the host has ever run a kubelet.
func (r Reader) isNode() bool {
	return slices.ContainsFunc([]string{"/var/lib/kubelet", "/var/lib/k0s/kubelet", "/var/snap/microk8s"}, r.exists)
}

func matchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, name) // the handler has validated the pattern
		return matches
	})
}

// wanted returns the versions of those of the possible updates that the selection asks for.
func (s *selector) wanted(possible simulation) map[string]string {
	wanted := map[string]string{}

	for _, c := range possible.changes {
		switch {
		case c.From == "", !s.isSelected(c.Name):
		case s.Security && !mentionsSecurity(possible.origins[c.Name]) && s.policies[c.Name].security == "":
			s.leftOut[c.Name] = "no security update"
		default:
			wanted[c.Name] = c.To
		}
	}

	return wanted
}

// step simulates the installation of the wanted and the further versions. Only the latter may be of a new series.
func (s *selector) step(ctx context.Context, wanted, further map[string]string) (step Step, err error) {
	if len(wanted)+len(further) == 0 {
		return step, nil
	}

	versions := maps.Clone(s.pins)
	maps.Copy(versions, wanted)
	maps.Copy(versions, further)

	// With --only-upgrade, apt keeps its marks, and still installs new dependencies.
	step.Args = append(strings.Fields(onlyWhatIsNeeded+" --only-upgrade install --"), specs(versions)...)

	step.Transaction, err = s.Simulate(ctx, step.Args...)
	if err != nil {
		return Step{}, err
	}

	for _, c := range step.Transaction {
		if reason := s.objection(c, further[c.Name] == c.To); reason != "" {
			return Step{}, fmt.Errorf("the other updates need %s (%s): exclude the packages that depend on it", c, reason)
		}
	}

	return step, nil
}

// secondStep returns the step that adds as many as possible of the blocked packages to the wanted ones.
func (s *selector) secondStep(ctx context.Context, wanted map[string]string) (best Step) {
	groups := s.furtherVersions()

	all := map[string]string{}
	for _, group := range groups {
		maps.Copy(all, group)
	}

	if len(all) == 0 {
		return best
	}

	if step, err := s.step(ctx, wanted, all); err == nil {
		return step
	}

	accepted := map[string]string{}

	try := func(versions map[string]string) bool {
		trial := maps.Clone(accepted)
		maps.Copy(trial, versions)

		step, err := s.step(ctx, wanted, trial)
		if err == nil {
			accepted = trial
			best = step
		}

		return err == nil
	}

	for _, group := range groups {
		if try(group) {
			continue
		}

		// Packages of different sources may share a version by chance.
		for _, name := range slices.Sorted(maps.Keys(group)) {
			if len(group) == 1 || !try(map[string]string{name: group[name]}) {
				s.leftOut[name] = group[name] + " does not fit the packages that must stay"
			}
		}
	}

	return best
}

// furtherVersions returns the versions that the blocked packages should get. It groups them by version, because the
// packages of one source usually need each other.
func (s *selector) furtherVersions() (groups []map[string]string) {
	byVersion := map[string]map[string]string{}

	for _, name := range s.blocked {
		p := s.policies[name]
		c := host.PackageChange{Name: name, From: s.db[name].version, To: p.candidate}

		// The candidate may come from another repository, and be many series ahead.
		isAllowed := matchesAny(s.NewSeries, bare(name)) && leavesSeries(c) && (!s.Security || p.security != "")
		if !isAllowed {
			c.To = p.security
		}

		if c.To == "" || s.objection(c, true) != "" {
			continue
		}

		if byVersion[c.To] == nil {
			byVersion[c.To] = map[string]string{}
		}

		byVersion[c.To][name] = c.To
	}

	for _, version := range slices.Sorted(maps.Keys(byVersion)) {
		if slices.ContainsFunc(slices.Collect(maps.Keys(byVersion[version])), s.isSelected) {
			groups = append(groups, byVersion[version])
		}
	}

	return groups
}

// remaining returns the values of Updates.LeftOut and Updates.Missed, given all that is installed.
func (s *selector) remaining(installed host.Transaction) (leftOut map[string]string, missed host.Transaction) {
	leftOut = map[string]string{}

	for _, name := range slices.Sorted(maps.Keys(s.leftOut)) {
		if installed.Index(name) >= 0 || !s.isSelected(name) {
			continue
		}

		reason := s.leftOut[name]
		leftOut[name] = reason

		if fix := s.policies[name].security; fix != "" && reason != reasonHeld && reason != reasonExcluded {
			missed = append(missed, host.PackageChange{Name: name, From: s.db[name].version, To: fix})
		}
	}

	for _, name := range s.Names {
		if s.db[name].version == "" {
			leftOut[name] = "not installed"
		}
	}

	return leftOut, missed
}

// Matching returns the qualified names of the installed packages that match one of the patterns.
func (r Reader) Matching(ctx context.Context, patterns []string) (names []string, _ error) {
	db, err := r.database(ctx)

	for _, name := range slices.Sorted(maps.Keys(db)) {
		if matchesAny(patterns, bare(name)) {
			names = append(names, db[name].qualified)
		}
	}

	return names, err
}
