package jail

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/tlspu/keel/api/document"
)

// The protocols with which an Ingress serves its visitors.
const (
	HTTPS = "HTTPS"
	HTTP  = "HTTP"
)

// DefaultRedirectStatus is the status code of a Redirect that declares none, as in the Gateway API.
const DefaultRedirectStatus = 302

const (
	maxRules    = 20 // for each of the lists of redirects, access rules and headers
	maxNetworks = 200

	headerNamePattern = `[A-Za-z][A-Za-z0-9-]{0,63}`

	// A header value is printable ASCII without the dollar sign, for which nginx has no escape. With all its characters
	// escaped, the value still fits into the 4096 bytes that nginx allows for a parameter.
	headerValuePattern = `[ -#%-~]+`
	maxHeaderValue     = 2000

	exactPathPattern = `(/[A-Za-z0-9._~@:+-]+)*/?`
)

// A Redirect sends visitors from one host name or path of an Ingress to another address. The query is always kept.
type Redirect struct {
	From       string `json:"from" yaml:"from"`
	Hostname   string `json:"hostname,omitempty" yaml:"hostname,omitempty"`
	Path       string `json:"path,omitempty" yaml:"path,omitempty"`
	StatusCode int    `json:"statusCode,omitempty" yaml:"statusCode,omitempty"`
}

func redirectStatuses() []int { return []int{301, 302, 303, 307, 308} }

func (Redirect) fields() []field {
	return []field{
		{
			Key:         "from",
			Description: "The host or one of the aliases, such as www.example.net, or an exact path, such as /old.",
			Since:       1,
		},
		{
			Key:         "hostname",
			Description: "The host name to redirect to. Default: the host name of the request.",
			Since:       1,
			Schema:      hostSchema(),
		},
		{
			Key:         "path",
			Description: "The path to redirect to. Default: the path of the request.",
			Since:       1,
			Schema:      matching(exactPathPattern),
		},
		{
			Key:         "statusCode",
			Description: "301, 302, 303, 307 or 308. Browsers remember 301 and 308.",
			Since:       1,
			Default:     DefaultRedirectStatus,
			Schema:      Schema{"enum": append(redirectStatuses(), 0)},
		},
	}
}

// MatchesPath reports whether From is a path, and not a host name.
func (r Redirect) MatchesPath() bool { return strings.HasPrefix(r.From, "/") }

// A HeaderModifier changes the headers of the responses of an Ingress.
type HeaderModifier struct {
	Set    []Header `json:"set,omitempty" yaml:"set,omitempty"`
	Remove []string `json:"remove,omitempty" yaml:"remove,omitempty"`
}

func (HeaderModifier) fields() []field {
	return []field{
		{
			Key:         "set",
			Description: "Up to 20 headers for every response. They replace the backend's headers of the same names.",
			Since:       1,
		},
		{
			Key:         "remove",
			Description: "The names of up to 20 headers to remove from the backend's responses.",
			Since:       1,
			Schema:      Schema{"type": "array", "items": matching(headerNamePattern)},
		},
	}
}

// A Header is an HTTP header.
type Header struct {
	Name  string `json:"name" yaml:"name"`
	Value string `json:"value" yaml:"value"`
}

func (Header) fields() []field {
	return []field{
		{
			Key:         "name",
			Description: "A name such as Strict-Transport-Security.",
			Since:       1,
			Schema:      matching(headerNamePattern),
		},
		{
			Key:         "value",
			Description: "One line of up to 2000 printable ASCII characters, without a dollar sign.",
			Since:       1,
			Schema:      matching(headerValuePattern),
		},
	}
}

// An AccessRule restricts who may use an Ingress, or one of its paths. A request must come from the allowed networks of
// all rules that match its path. Because a request carries only one login, only the BasicAuth of the longest matching
// prefix applies.
type AccessRule struct {
	Prefix          string     `json:"prefix,omitempty" yaml:"prefix,omitempty"`
	AllowedNetworks []string   `json:"allowedNetworks,omitempty" yaml:"allowedNetworks,omitempty"`
	BasicAuth       *BasicAuth `json:"basicAuth,omitempty" yaml:"basicAuth,omitempty"`
}

func (AccessRule) fields() []field {
	return []field{
		{
			Key:         "prefix",
			Description: "A path such as /admin. The rule also covers everything below that path. Default: all paths.",
			Since:       1,
			Schema:      matching(prefixPattern),
		},
		{
			Key: "allowedNetworks",
			Description: "Addresses, networks such as 192.168.1.0/24, or names of services. A jail is only admitted " +
				"by its name. All other visitors get status 403.",
			Since: 1,
		},
		{
			Key:         "basicAuth",
			Description: "Asks visitors for a user name and a password.",
			Since:       1,
		},
	}
}

// BasicAuth names the Secret with the users of HTTP basic authentication.
type BasicAuth struct {
	Secret string `json:"secret" yaml:"secret"`
}

func (BasicAuth) fields() []field {
	return []field{{
		Key:         "secret",
		Description: "The name of a Secret. Each key is a user name, and its value is that user's password.",
		Since:       1,
		Schema:      matching(labelPattern),
	}}
}

// SecretNames returns the sorted names of the Secrets that the access rules refer to.
func (s *IngressSpec) SecretNames() (names []string) {
	for _, rule := range s.Access {
		if rule.BasicAuth != nil {
			names = append(names, rule.BasicAuth.Secret)
		}
	}

	slices.Sort(names)

	return slices.Compact(names)
}

// CheckPasswords returns an error unless the values can be the users and passwords of a [BasicAuth].
func (d SecretData) CheckPasswords() error {
	if len(d) == 0 {
		return errors.New("has no users: add a key for each user, with the password as its value")
	}

	for _, user := range slices.Sorted(maps.Keys(d)) {
		switch password := string(d[user]); {
		case password == "":
			return fmt.Errorf("has an empty password for the user %s: set one, or remove the user", user)
		case strings.ContainsFunc(password, unicode.IsControl):
			return fmt.Errorf("has a line break or another control character in the password of %s: remove it", user)
		}
	}

	return nil
}

// ParseNetwork parses a network in CIDR notation, or a single IP address.
func ParseNetwork(text string) (netip.Prefix, error) {
	if address, err := netip.ParseAddr(text); err == nil {
		text = fmt.Sprintf("%s/%d", text, address.BitLen())
	}

	network, err := netip.ParsePrefix(text)

	switch {
	case err != nil, network.Addr().Is4In6():
		return network, errors.New("must be an IP address, or a network such as 192.168.1.0/24")
	case network.Addr() == netip.AddrFrom4([4]byte{255, 255, 255, 255}): // nginx cannot parse it
		return network, errors.New("is the broadcast address, from which nobody connects: to match everyone, write 0.0.0.0/0")
	case network != network.Masked():
		return network, fmt.Errorf("is neither one address nor a whole network: write %s or %s", network.Addr(), network.Masked())
	default:
		return network, nil
	}
}

// NamesService reports whether an entry of TrustedProxies or AllowedNetworks is the name of a Service or a Jail, as
// opposed to an address or a network.
func NamesService(entry string) bool {
	return CheckName(entry) == nil && strings.ContainsFunc(entry, unicode.IsLetter)
}

// rules validates the trusted proxies, response headers, access rules and redirects of an Ingress.
func (v ingressValidator) rules(at document.Path, s *IngressSpec) {
	headers := s.ResponseHeaderModifier

	if max(len(s.Redirects), len(s.Access), len(headers.Set), len(headers.Remove)) > maxRules {
		v.fail(document.Invalid, at, "", fmt.Sprintf("has more than %d redirects, access rules or headers", maxRules))
		return
	}

	v.networks(at.Key("trustedProxies"), s.TrustedProxies)
	v.headers(at.Key("responseHeaderModifier"), headers)

	for n, rule := range s.Access {
		v.accessRule(at.Key("access").Item(n), rule, s.Access[:n])
	}

	for n, redirect := range s.Redirects {
		v.redirect(at.Key("redirects").Item(n), redirect, s)
	}

	if start := s.findRedirectLoop(); start != "" {
		v.fail(document.Invalid, at.Key("redirects"), "", "would redirect a visitor of "+document.Quote(start)+" in a loop")
	}
}

func (v ingressValidator) networks(at document.Path, networks []string) {
	v.require(len(networks) <= maxNetworks, at, "", fmt.Sprintf("has more than %d networks", maxNetworks))

	for n, text := range networks {
		if !NamesService(text) {
			_, err := ParseNetwork(text)
			v.check(document.Invalid, at.Item(n), text, err)
		}
	}
}

func (v ingressValidator) accessRule(at document.Path, rule AccessRule, earlier []AccessRule) {
	if rule.Prefix != "" {
		v.prefix(at.Key("prefix"), rule.Prefix)
	}

	isRepeated := slices.ContainsFunc(earlier, func(other AccessRule) bool { return strings.EqualFold(other.Prefix, rule.Prefix) })
	v.require(!isRepeated, at, "", "has the same prefix as an earlier rule: merge the two rules")

	// An empty list may come from a variable that was not set, and must not silently allow everyone.
	isEmptyList := rule.AllowedNetworks != nil && len(rule.AllowedNetworks) == 0
	v.require(!isEmptyList, at.Key("allowedNetworks"), "", "is empty: list a network, or remove the key")
	v.require(rule.AllowedNetworks != nil || rule.BasicAuth != nil, at, "", "must have allowedNetworks or basicAuth")
	v.networks(at.Key("allowedNetworks"), rule.AllowedNetworks)

	if auth := rule.BasicAuth; auth != nil {
		v.check(BadName, at.Key("basicAuth").Key("secret"), auth.Secret, CheckName(auth.Secret))
	}
}

func (v ingressValidator) headers(at document.Path, modifier HeaderModifier) {
	managed := []string{"connection", "content-length", "content-type", "date", "server", "transfer-encoding", "upgrade"}

	var seen []string

	checkName := func(at document.Path, name string) {
		lower := strings.ToLower(name)

		v.require(matches(headerNamePattern, name), at, name, "must be a header name of up to 64 letters, digits and hyphens")
		v.require(!slices.Contains(managed, lower), at, name, "cannot be changed, because nginx manages this header")
		v.require(!slices.Contains(seen, lower), at, name, "is declared twice")

		seen = append(seen, lower)
	}

	for n, header := range modifier.Set {
		checkName(at.Key("set").Item(n).Key("name"), header.Name)

		isValid := len(header.Value) <= maxHeaderValue && matches(headerValuePattern, header.Value)
		v.require(isValid, at.Key("set").Item(n).Key("value"), "",
			fmt.Sprintf("must have 1 to %d printable ASCII characters, without a line break or a dollar sign", maxHeaderValue))
	}

	for n, name := range modifier.Remove {
		checkName(at.Key("remove").Item(n), name)
	}
}

func (v ingressValidator) redirect(at document.Path, r Redirect, s *IngressSpec) {
	if r.MatchesPath() {
		v.exactPath(at.Key("from"), r.From)
	} else {
		isServed := slices.Contains(s.Hosts(), strings.ToLower(r.From)) && !strings.Contains(r.From, "*")
		v.require(isServed, at.Key("from"), r.From, "must be a path, or a name from host or aliases that is not a wildcard")
	}

	if r.Hostname != "" {
		v.check(BadHost, at.Key("hostname"), r.Hostname, checkHost(r.Hostname))
		v.require(!strings.Contains(r.Hostname, "*"), at.Key("hostname"), r.Hostname, "cannot be a wildcard")
	}

	if r.Path != "" {
		v.exactPath(at.Key("path"), r.Path)
	}

	isKnownStatus := r.StatusCode == 0 || slices.Contains(redirectStatuses(), r.StatusCode)
	v.require(isKnownStatus, at.Key("statusCode"), fmt.Sprint(r.StatusCode), "must be 301, 302, 303, 307 or 308")
}

func (v ingressValidator) exactPath(at document.Path, text string) {
	isClean := text == "/" || path.Clean(text) == strings.TrimSuffix(text, "/")

	v.require(isClean && len(text) <= maxPrefix && matches(exactPathPattern, text), at, text,
		fmt.Sprintf("must be a clean path such as /new/, of at most %d letters, digits and /._~@:+-", maxPrefix))
}

// findRedirectLoop returns a host and path whose visitor would be redirected forever, or "". It cannot see a loop
// through another Ingress or the application.
func (s *IngressSpec) findRedirectLoop() string {
	hosts := s.Hosts()

	// After a first redirect, the host and the path each come from the request or from a redirect. So a visitor who is
	// redirected more often than there are such pairs has seen one pair twice.
	limit := (len(s.Redirects) + 1) * (len(s.Redirects) + 1)

	loops := func(host, path string) bool {
		for range limit {
			n := slices.IndexFunc(s.Redirects, func(r Redirect) bool { return r.From == path || strings.EqualFold(r.From, host) })
			if n < 0 || !HostsMatch(hosts, host) {
				return false
			}

			host = strings.ToLower(cmp.Or(s.Redirects[n].Hostname, host))
			path = cmp.Or(s.Redirects[n].Path, path)
		}

		return true
	}

	for _, host := range hosts {
		for _, redirect := range s.Redirects {
			start := "/*" // a path that no redirect matches
			if redirect.MatchesPath() {
				start = redirect.From
			}

			if loops(host, start) {
				return host + start
			}
		}
	}

	return ""
}
