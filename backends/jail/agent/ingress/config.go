package ingress

import (
	"bytes"
	"cmp"
	_ "embed" // for the template
	"net/netip"
	"slices"
	"strings"
	"text/template"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/acme"
	"github.com/tlspu/keel/core/pki"
)

//go:embed nginx.conf.tmpl
var configTemplate string

// A site holds the data from which one Ingress's part of nginx.conf is generated: the host names,
// the certificate and the addresses of the backends.
type site struct {
	rules

	Name       string
	IsPlain    bool     // the site uses HTTP, and has no certificate
	Hosts      []string // the host names that the certificate covers
	Unserved   []string // the host names that have no certificate yet
	Routes     []route
	Limits     limits
	Challenges []*acme.Challenge
	Orderer    netip.Addr // set if another node orders the certificate, and so answers the challenges

	// Relay is the address from which the host relays the visitors that come over IPv6 or loopback. That address could
	// stand for anyone, so it is never allowed or trusted, even if a network such as 10.0.0.0/8 contains it.
	Relay netip.Addr

	// File is the name of the file with the certificate and its key. The name includes a digest of the content, so a
	// new certificate changes the configuration, and never overwrites the file that the running nginx uses.
	File string
	pair *acme.Pair
}

type route struct {
	Prefix string
	// Service names the nginx upstream: "web" for the main port of a Service, and "8080.web" for another port or for a
	// jail on a single host.
	Service string
	VIP     netip.AddrPort // zero if the service is missing
	Direct  netip.AddrPort // zero if nginx only uses the relay
	Backup  netip.AddrPort // the jail that is being replaced, if VIP is its surge replica; otherwise zero
}

type limits struct {
	BodyBytes    int64 // 0 means no limit
	ReadSeconds  int
	WriteSeconds int
}

func limitsOf(spec *apijail.IngressSpec) limits {
	bodyBytes, _ := spec.MaxBodySize.Bytes() // 0 if it is omitted

	return limits{
		BodyBytes:    bodyBytes,
		ReadSeconds:  cmp.Or(spec.ReadTimeoutSeconds, apijail.DefaultReadTimeoutSeconds),
		WriteSeconds: cmp.Or(spec.WriteTimeoutSeconds, apijail.DefaultWriteTimeoutSeconds),
	}
}

// newSite returns the nginx settings for an HTTPS Ingress, to which the caller must still add the
// routes. The host names that the certificate in pair does not cover are listed as Unserved. Pass a
// nil pair if no certificate has been issued yet.
func newSite(name string, hosts []string, pair *acme.Pair) site {
	s := site{Name: name}
	for _, host := range hosts {
		if pair != nil && apijail.Covers(pair.Leaf, host) {
			s.Hosts = append(s.Hosts, host)
		} else {
			s.Unserved = append(s.Unserved, host)
		}
	}

	if len(s.Hosts) > 0 {
		s.File = pairFile(name, pair)
		s.pair = pair
	}

	return s
}

// newPlainSite returns the nginx settings for an Ingress that uses plain HTTP. The caller must
// still add the routes.
func newPlainSite(name string, hosts []string) site {
	return site{Name: name, IsPlain: true, Hosts: hosts, File: name + plainSuffix}
}

// uses reports whether the named file is the site's certificate or one of its password files.
func (s site) uses(file string) bool {
	return s.File == file || slices.ContainsFunc(s.Access, func(rule accessRule) bool { return rule.File == file })
}

// ID returns the suffix that makes the names of the site's nginx variables unique. nginx allows neither hyphens nor long
// names for variables.
func (s site) ID() string { return pki.Fingerprint([]byte(s.Name))[:24] }

// Scheme returns the nginx expression for the scheme that the visitor has used.
func (s site) Scheme() string {
	if len(s.TrustedProxies) > 0 {
		return "${scheme_" + s.ID() + "}"
	}

	return "${scheme}"
}

func pairFile(name string, pair *acme.Pair) string {
	return name + "." + pki.Fingerprint(pair.PEM)[:32] + pairSuffix
}

// lookalikes returns the forwarding headers spelled with underscores, such as X_Real_IP. The configuration removes
// these headers from requests. A CGI application cannot tell them from the real ones, so a client could otherwise forge
// its address.
func lookalikes() (spellings []string) {
	headers := []string{"X-Real-IP", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Port", "X-Forwarded-Proto"}

	for _, header := range headers {
		words := strings.Split(header, "-")
		spellings = append(spellings,
			words[0]+"_"+words[1]+"_"+words[2],
			words[0]+"-"+words[1]+"_"+words[2],
			words[0]+"_"+words[1]+"-"+words[2],
		)
	}

	return spellings
}

// render returns the content of nginx.conf and its version, which is a digest of that content. nginx serves the version
// on versionPort, so the agent can tell which configuration is running.
func render(sites []site, workers int64) (text []byte, version string) {
	const placeholder = "<version>"
	upstreams := map[string]route{}
	for _, s := range sites {
		for _, r := range s.Routes {
			if r.VIP.IsValid() {
				upstreams[r.Service] = r
			}
		}
	}

	functions := template.FuncMap{"without": without, "quote": quote, "lookalikes": lookalikes}

	var out bytes.Buffer
	err := template.Must(template.New("").Funcs(functions).Parse(configTemplate)).Execute(&out, map[string]any{
		"Sites":       sites,
		"Serves":      slices.ContainsFunc(sites, func(s site) bool { return len(s.Hosts) > 0 }),
		"Upstreams":   upstreams,
		"Workers":     workers,
		"Dir":         mountPath,
		"VersionPort": versionPort,
		"Version":     placeholder,
	})
	if err != nil {
		panic(err) // the template and the types are fixed
	}

	version = pki.Fingerprint(out.Bytes())
	return bytes.Replace(out.Bytes(), []byte(placeholder), []byte(version), 1), version
}
