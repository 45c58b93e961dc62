package update

import (
	"fmt"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
)

// awaitReplacement returns an error if c stands for a deleted NodeConfig that must not be pruned yet, because the
// NodeConfig that may replace it has not succeeded on this node. Pruning would leave the service with neither of them.
func (m *Manager) awaitReplacement(c *nodeconfig.Config) error {
	if c == nil || !c.Deleted {
		return nil
	}

	for _, name := range m.Catalog.Names() {
		if unit := m.unitAwaiting(name, c); unit != "" {
			m.replacements[c.Name] = name

			return &OutdatedError{
				Phase: v1alpha1.PhaseWaiting,
				Message: fmt.Sprintf("not pruned yet, because %s also configures %s, and has not succeeded on this node; "+
					"if that NodeConfig cannot succeed, correct or delete it", name, unit),
			}
		}
	}

	return nil
}

// unitAwaiting returns a unit that the named NodeConfig shares with a deleted one, if the rollout of the named
// NodeConfig has failed on this node, or has never reached the node. Otherwise it returns "".
func (m *Manager) unitAwaiting(name string, deleted *nodeconfig.Config) string {
	c := m.Catalog.Desired(name)
	if !m.manages(c) || c.Leaving || c.Idle() != "" {
		return ""
	}

	if s := m.store.stateOf(c); s.Current != nil && !s.LastFailed {
		return ""
	}

	return m.host.Units(c).Shared(m.host.Units(deleted))
}

// takeReplaced returns the names of the deleted NodeConfigs that no longer wait for their replacements.
func (m *Manager) takeReplaced() (names []string) {
	for name, replacement := range m.replacements {
		c := m.Catalog.Desired(name)

		if c == nil || !c.Deleted || m.unitAwaiting(replacement, c) == "" {
			delete(m.replacements, name)
			names = append(names, name)
		}
	}

	return names
}
