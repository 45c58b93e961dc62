package state

import (
	"fmt"

	apijail "github.com/tlspu/keel/api/jail"
)

// A Requirement says how new an agent must be to understand every field of a document. It is expressed as a capability
// version, a number that each agent reports.
type Requirement struct {
	Version int
	Field   string // an example of a field that needs this version
}

// Requirements holds the functions that compute the [Requirement] of a Jail and of an Ingress. Tests replace the
// functions to imitate a later release.
type Requirements struct {
	Jail    func(apijail.Spec) (version int, field string)
	Ingress func(apijail.IngressSpec) (version int, field string)
}

// CurrentRequirements returns the Requirements of this build.
func CurrentRequirements() Requirements {
	return Requirements{
		Jail:    apijail.Spec.RequiredCapability,
		Ingress: apijail.IngressSpec.RequiredCapability,
	}
}

func (r Requirements) ofJail(spec apijail.Spec) Requirement {
	version, field := r.Jail(spec.ForAgent())

	return Requirement{Version: version, Field: field}
}

func (r Requirements) ofIngress(spec apijail.IngressSpec) Requirement {
	version, field := r.Ingress(spec)

	return Requirement{Version: version, Field: field}
}

// Unmet returns a message saying that the agents on some nodes are too old for the document. The argument names those
// nodes, and is inserted into the message.
func (r Requirement) Unmet(nodes string) string {
	return fmt.Sprintf("the agent on %s is too old for the field %s: upgrade Keel there", nodes, r.Field)
}

// Understands reports whether the node's agent knows every field of a document.
func (n *Node) Understands(needs Requirement) bool {
	return n.Capability >= needs.Version
}
