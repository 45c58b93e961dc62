package isolation

import (
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// CheckInternal rejects internal networks if there is a reason why the host enforces no Policy.
func CheckInternal(notEnforced string, spec *apijail.Spec) error {
	internal := spec.Network.InternalNetworks
	if notEnforced == "" || len(internal) == 0 {
		return nil
	}

	return jailapi.Invalid.Errorf("network %s is internal, but %s: make it an ordinary one if that is acceptable",
		internal[0], notEnforced)
}

// CheckApart likewise rejects an application whose networks keep two of its jails apart.
func CheckApart(notEnforced string, jail, other *apijail.Jail) error {
	if notEnforced == "" {
		return nil
	}

	mine := jail.Access()
	its := other.Access()

	if mine.Application != its.Application || Allows(mine, its) {
		return nil
	}

	return jailapi.Invalid.Errorf(
		"its networks keep it apart from jail %s, but %s: give both a common network if that is acceptable",
		other.Metadata.Name, notEnforced)
}
