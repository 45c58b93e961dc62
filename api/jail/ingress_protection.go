package jail

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
)

// WithProtectionOf returns a copy of s that admits no visitor whom other would refuse, and reports whether the copy
// differs from s. A rollback uses it, so that returning to an earlier Ingress does not remove a login or an allow-list.
//
// Where the two specs contradict each other, such as by naming different Secrets for one prefix, other decides.
func (s IngressSpec) WithProtectionOf(other IngressSpec) (protected IngressSpec, differs bool) {
	protected = s
	protected.Access = slices.Clone(s.Access)

	for _, rule := range other.Access {
		i := slices.IndexFunc(protected.Access, func(own AccessRule) bool { return strings.EqualFold(own.Prefix, rule.Prefix) })
		if i < 0 {
			protected.Access = append(protected.Access, rule)
			continue
		}

		own := &protected.Access[i]
		own.BasicAuth = cmp.Or(rule.BasicAuth, own.BasicAuth)
		own.AllowedNetworks = narrowerNetworks(own.AllowedNetworks, rule.AllowedNetworks)
	}

	if len(protected.Access) > maxRules {
		protected.Access = other.Access
	}

	for _, rule := range other.Access {
		// The trusted proxies decide which address an allow-list sees.
		if rule.AllowedNetworks != nil {
			protected.TrustedProxies = other.TrustedProxies
		}

		if rule.BasicAuth != nil && s.Protocol == HTTP {
			protected.Protocol = other.Protocol
			protected.TLS = other.TLS
		}
	}

	return protected, !reflect.DeepEqual(protected, s)
}

// narrowerNetworks returns the addresses that two allow-lists have in common. A nil list allows everyone. If the lists
// have nothing in common, it returns other, because an allow-list cannot be empty.
func narrowerNetworks(own, other []string) (common []string) {
	if other == nil {
		return own
	}

	for _, ownText := range own {
		for _, otherText := range other {
			ownNetwork, _ := ParseNetwork(ownText) // both lists are valid
			otherNetwork, _ := ParseNetwork(otherText)

			smaller := otherText
			if ownNetwork.Bits() >= otherNetwork.Bits() {
				smaller = ownText
			}

			if ownNetwork.Overlaps(otherNetwork) && !slices.Contains(common, smaller) {
				common = append(common, smaller)
			}
		}
	}

	if len(common) == 0 || len(common) > maxNetworks {
		return other
	}

	return common
}
