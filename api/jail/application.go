package jail

import (
	"maps"
	"slices"
)

// The labels that make Jails, Services, Secrets and Ingresses one application. The replicas of a Service
// inherit them.
const (
	// ApplicationLabel is the name of the Compose project.
	ApplicationLabel = "keel.tlspu.io/application"
	// ComponentLabel is the service of the Compose file. It is missing from what belongs to no single service.
	ComponentLabel = "keel.tlspu.io/component"
	// OneOffLabel is "true" on what keel compose run has created.
	OneOffLabel = "keel.tlspu.io/one-off"
	// HostFilesLabel lists the files outside the project whose content a workload gets, separated by colons.
	HostFilesLabel = "keel.tlspu.io/host-files"
)

// Application returns the name of the application that a document belongs to, or "".
func (m Metadata) Application() string { return m.Labels[ApplicationLabel] }

// inheritedLabels returns the labels that a Service passes on to its replicas.
func (m Metadata) inheritedLabels() map[string]string {
	if m.Application() == "" {
		return nil
	}

	labels := maps.Clone(m.Labels)
	maps.DeleteFunc(labels, func(key, _ string) bool { return key != ApplicationLabel && key != ComponentLabel })

	return labels
}

// NeedsNewRoot reports whether RecreateOnChange replaces a jail that goes from old to next. Both must have the
// values of their Secrets.
func NeedsNewRoot(old, next *Spec) bool {
	concernsCommand := func(d difference) bool {
		switch d.path {
		case "dependsOn", "updateTrial", "recreateOnChange", "imagePullSecrets":
			return false
		case "update":
			return movesPort(old.Update, next.Update) // the new port has to be proven like a new version
		case "volumes":
			return slices.Contains(d.changes, Recreate)
		default:
			return true
		}
	}

	return next.RecreateOnChange && slices.ContainsFunc(differences(*old, *next), concernsCommand)
}
