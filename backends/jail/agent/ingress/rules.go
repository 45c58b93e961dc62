package ingress

import (
	"cmp"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/pki"
)

// rules holds what a site does to a request before and after the request reaches a backend, in the form that the
// template needs.
type rules struct {
	TrustedProxies []netip.Prefix
	Redirects      []apijail.Redirect
	Headers        apijail.HeaderModifier
	Access         []accessRule // longest prefix first
	Compresses     bool

	// unmatched lists the entries of trustedProxies and allowedNetworks that match no client.
	unmatched []string
}

type accessRule struct {
	Pattern string // a regular expression for the paths; empty if the rule covers the whole site

	// If HasAllowList is set, only clients in Networks are admitted. Networks may then be empty.
	HasAllowList bool
	Networks     []netip.Prefix

	// Exact is set if the rule's login replaces the login of a shorter prefix. It matches only the declared spelling of
	// the path. The backend could assign the other spellings of Pattern to either rule, so those admit nobody.
	Exact string

	// File is the name of the password file, or empty if the rule asks for no login. The name includes a digest of the
	// content, so a new password changes the configuration.
	File      string
	passwords string
}

// rulesOf converts the rules of a valid Ingress. The passwords argument holds an htpasswd file for each Secret. If a
// file is missing, its rule admits nobody, and the returned error says so. Set isLocal for an Ingress of the host itself.
func rulesOf(doc *apijail.Ingress, passwords map[string]string, book addressBook, isLocal bool) (r rules, err error) {
	spec := &doc.Spec

	r = rules{Headers: spec.ResponseHeaderModifier, Compresses: spec.Compression == apijail.Gzip}
	r.TrustedProxies, r.unmatched = book.clients(spec.TrustedProxies, isLocal)

	for _, redirect := range spec.Redirects {
		redirect.StatusCode = cmp.Or(redirect.StatusCode, apijail.DefaultRedirectStatus)
		if !redirect.MatchesPath() {
			redirect.From = strings.ToLower(redirect.From)
		}

		r.Redirects = append(r.Redirects, redirect)
	}

	longestFirst := func(a, b apijail.AccessRule) int { return len(b.Prefix) - len(a.Prefix) }

	for _, declared := range slices.SortedStableFunc(slices.Values(spec.Access), longestFirst) {
		networks, unmatched := book.clients(declared.AllowedNetworks, isLocal)
		rule := accessRule{HasAllowList: declared.AllowedNetworks != nil, Networks: networks}
		r.unmatched = append(r.unmatched, unmatched...)

		// Many applications treat /ADMIN, /admin.json and /admin;x like /admin, so the pattern matches those too.
		if declared.Prefix != "" {
			rule.Pattern = "~*^" + regexp.QuoteMeta(declared.Prefix) + "(?![a-z0-9_-])"
		}

		if declared.BasicAuth != nil {
			name := declared.BasicAuth.Secret
			rule.passwords = passwords[name]
			rule.File = doc.Metadata.Name + "." + pki.Fingerprint([]byte(rule.passwords))[:32] + passwordsSuffix

			if replacesLogin(declared, spec.Access) {
				rule.Exact = "~^" + regexp.QuoteMeta(declared.Prefix) + "(/|$)"
			}

			if rule.passwords == "" {
				err = fmt.Errorf("nobody can log in, because secret %s is missing or has no valid passwords: apply that Secret", name)
			}
		}

		r.Access = append(r.Access, rule)
	}

	return r, err
}

func replacesLogin(rule apijail.AccessRule, all []apijail.AccessRule) bool {
	return slices.ContainsFunc(all, func(other apijail.AccessRule) bool {
		isAbove := other.Prefix != rule.Prefix && strings.HasPrefix(strings.ToLower(rule.Prefix), strings.ToLower(other.Prefix))

		return isAbove && other.BasicAuth != nil
	})
}

// warning returns a message about the first entry of trustedProxies or allowedNetworks that matches no client, or "".
func (r rules) warning() string {
	switch {
	case len(r.unmatched) == 0:
		return ""
	case apijail.NamesService(r.unmatched[0]):
		return r.unmatched[0] + " matches no client, because no service with that name has an address of its own"
	default:
		return r.unmatched[0] + " matches no client, because jails only match by name: name the service instead"
	}
}

// HasLogin reports whether any access rule asks for a password.
func (r rules) HasLogin() bool {
	return slices.ContainsFunc(r.Access, func(rule accessRule) bool { return rule.File != "" })
}

// HasPathRule reports whether access depends on the path of a request.
func (r rules) HasPathRule() bool { return len(r.Access) > 0 && r.Access[0].Pattern != "" }

// without returns networks that contain the same addresses as the given networks, except for one address.
func without(excluded netip.Addr, networks []netip.Prefix) []netip.Prefix {
	return subtract(networks, single(excluded))
}

// subtract returns networks that contain the same addresses as the given networks, except for those in excluded.
func subtract(networks []netip.Prefix, excluded netip.Prefix) (rest []netip.Prefix) {
	for _, network := range networks {
		if !network.Overlaps(excluded) {
			rest = append(rest, network)
			continue
		}

		// Halve the network repeatedly, and keep each half that lacks the excluded addresses.
		for bit := network.Bits(); bit < excluded.Bits(); bit++ {
			bytes := excluded.Addr().AsSlice()
			bytes[bit/8] ^= 0x80 >> (bit % 8)

			other, _ := netip.AddrFromSlice(bytes)
			rest = append(rest, netip.PrefixFrom(other, bit+1).Masked())
		}
	}

	return rest
}

// quote returns a string literal of nginx.conf. Variables are still expanded in the literal, so text must not contain a
// dollar sign.
func quote(text string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(text) + `"`
}
