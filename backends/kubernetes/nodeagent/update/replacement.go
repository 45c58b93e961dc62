package update

import (
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
)

// A replacement is the NodeConfig for which a leaving one waits.
type replacement struct {
	name   string
	reason string // why the leaving one waits, as it was last reported
}

// awaitReplacement returns an error if c is leaving this node but must not be pruned yet, because the NodeConfig that
// may replace it has not succeeded here. Pruning would leave the service with neither of them.
func (m *Manager) awaitReplacement(c *nodeconfig.Config) error {
	if !isAboutToBePruned(c) {
		return nil
	}

	for _, name := range m.Catalog.Names() {
		if reason := m.reasonToAwait(name, c); reason != "" {
			m.replacements[c.Name] = replacement{name: name, reason: reason}

			return &OutdatedError{
				Phase:   v1alpha1.PhaseWaiting,
				Message: "not pruned yet, because " + reason + "; if that NodeConfig cannot succeed, correct or delete it",
			}
		}
	}

	return nil
}

func isAboutToBePruned(c *nodeconfig.Config) bool {
	return c != nil && c.Intent == nodeconfig.Leaving
}

// reasonToAwait explains why a leaving NodeConfig must wait for the named one. It returns "" if it need not wait.
func (m *Manager) reasonToAwait(name string, leaving *nodeconfig.Config) string {
	units := m.host.Units(leaving)
	if len(units.All()) == 0 || m.Catalog.Deleted(name) {
		return ""
	}

	c := m.Catalog.Desired(name)
	if c == nil {
		return "the ConfigMaps and Secrets of " + name + " have not been loaded, so its services are unknown"
	}

	if !m.hasYetToSucceed(c) {
		return ""
	}

	if reason := m.host.ExplainReplacement(leaving, c); reason != "" {
		return reason + ", and has not succeeded on this node"
	}

	return ""
}

// hasYetToSucceed reports whether c is meant to be applied to this node, and its latest version has either failed or
// not been tried.
func (m *Manager) hasYetToSucceed(c *nodeconfig.Config) bool {
	switch {
	case c.Intent == nodeconfig.Leaving, c.Audit, c.Intent.Skips():
		return false
	case !m.manages(c):
		return m.Catalog.IsUnapplied(c.Name)
	}

	current := m.Enforced(c)
	desired, err := m.revisionOf(c)

	return err != nil || current == nil || current.Checksum != desired.Checksum
}

// takeReplaced returns the names of the leaving NodeConfigs that no longer wait for their replacements, or that now
// wait for another reason.
func (m *Manager) takeReplaced() (names []string) {
	for name, awaited := range m.replacements {
		c := m.Catalog.Desired(name)

		if !isAboutToBePruned(c) || m.reasonToAwait(awaited.name, c) != awaited.reason {
			delete(m.replacements, name)
			names = append(names, name)
		}
	}

	return names
}
