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

// A site is a valid Ingress with its certificate and the addresses of its backends.
type site struct {
	Name       string
	Hosts      []string // those that the certificate covers
	Unserved   []string // the others
	Routes     []route
	Limits     limits
	Challenges []*acme.Challenge
	Orderer    netip.Addr // the node that has the challenges, if that is another

	// File is named after its content, so a new certificate changes the configuration, and never
	// touches the file of the running one.
	File string
	pair *acme.Pair
}

type route struct {
	Prefix  string
	Service string         // names the upstream: web, or 8080.web for another port than the main one
	VIP     netip.AddrPort // zero if the service is missing
	Direct  netip.AddrPort // zero if nginx only uses the relay
	Backup  netip.AddrPort // zero unless VIP is a surge replica; it is then the jail that is being replaced
}

type limits struct {
	BodyBytes    int64 // 0: none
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

// newSite returns a site without routes. pair may be nil.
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

func pairFile(name string, pair *acme.Pair) string {
	return name + "." + pki.Fingerprint(pair.PEM)[:32] + ".pem"
}

// lookalikes returns the spellings with underscores of the forwarding headers.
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

// render returns nginx.conf, and the version that nginx reports while it runs with it.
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

	var out bytes.Buffer
	err := template.Must(template.New("").Parse(configTemplate)).Execute(&out, map[string]any{
		"Sites":       sites,
		"Serves":      slices.ContainsFunc(sites, func(s site) bool { return s.pair != nil }),
		"Upstreams":   upstreams,
		"Lookalikes":  lookalikes(),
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
