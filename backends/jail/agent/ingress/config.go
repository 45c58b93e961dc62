package ingress

import (
	"bytes"
	"cmp"
	_ "embed" // for the template
	"net/netip"
	"slices"
	"strconv"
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

	// Relay is the address from which the host relays the visitors that come over loopback. Behind a tunnel, that address
	// could stand for anyone, so it is never allowed or trusted, even if a network such as 10.0.0.0/8 contains it.
	Relay netip.Addr

	// File is the name of the file with the certificate and its key. The name includes a digest of the content, so a
	// new certificate changes the configuration, and never overwrites the file that the running nginx uses.
	File string
	pair *acme.Pair
}

type route struct {
	Prefix string
	// Service names the nginx upstream: "web" for the main port of a Service, "8080.web" for another port,
	// "8080.web.local" for one of the host's own jails, and "8080.192.168.1.20" for an address.
	Service string
	VIP     netip.AddrPort // zero if the service is missing
	Direct  netip.AddrPort // zero if nginx only uses the relay
	Backup  netip.AddrPort // the jail that is being replaced, if VIP is its surge replica; otherwise zero

	IsDevice bool       // the backend is given by its address
	TLS      *deviceTLS // nil if the backend speaks plain HTTP
}

// Scheme returns the scheme with which nginx connects to the backend.
func (r route) Scheme() string {
	if r.TLS != nil {
		return "https"
	}

	return "http"
}

// Locations returns the arguments of the nginx locations that match the route's prefix, and everything below it.
func (r route) Locations() []string {
	if r.Prefix == "" {
		return []string{"/"}
	}

	return []string{"= " + r.Prefix, r.Prefix + "/"}
}

// A capacity says how much work nginx takes on at once, so that it stays within the resources of its jail.
type capacity struct {
	Workers int64

	// An HTTP/2 client can send one buffer of a request's body per round trip. Uploads is the number of requests that
	// get a buffer of 2 MiB, and UploadsPerClient is the share of one client on one site.
	Uploads          int64
	UploadsPerClient int64

	// RequestsPerClient limits the other requests of one client on one site.
	RequestsPerClient int64

	// Overflow is the number of requests beyond those limits that each worker still sends to one backend, with small
	// buffers and without compression.
	Overflow int64
}

// A platform holds the settings of nginx that depend on its host, and not on the Ingresses.
type platform struct {
	Capacity capacity
	HasIPv6  bool // see Options.HasIPv6
}

// listen returns the directives with which a server listens on a port. The parameters are optional.
func (p platform) listen(port int, parameters ...string) string {
	rest := strings.Join(append([]string{strconv.Itoa(port)}, parameters...), " ")
	if p.HasIPv6 {
		return "listen " + rest + "; listen [::]:" + rest + ";"
	}

	return "listen " + rest + ";"
}

// capacityOf divides the valid resources of the nginx jail.
//
// With the default of 256M, each client address gets 512 requests and 8 large HTTP/2 uploads at full speed on each
// site. Each backend takes 512 more requests, and the rest get 503.
func capacityOf(resources apijail.Resources) capacity {
	percent, _ := resources.CPU.Percent()
	memory, _ := resources.Memory.Bytes()

	workers := max(1, (percent+99)/100)
	mebibytes := min(max(memory>>20, 32), 16<<10) // limit_conn accepts at most 65535

	return capacity{
		Workers:           workers,
		Uploads:           mebibytes / 8,
		UploadsPerClient:  mebibytes / 32,
		RequestsPerClient: mebibytes * 2,
		Overflow:          max(1, mebibytes*2/workers),
	}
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

// closed returns a site with the same host names and certificate, which answers every request with 503.
func (s site) closed() site {
	s.rules = rules{}
	s.Routes = []route{{}}
	s.Limits = limitsOf(&apijail.IngressSpec{})

	return s
}

// fingerprint identifies everything that the site adds to the configuration.
func (s site) fingerprint() string {
	s.Relay = netip.Addr{} // not known yet when the Controller looks the site up
	_, version := render([]site{s}, platform{})

	return version
}

// RedirectHost returns the nginx expression for the host and the port to which a redirect leads. A visitor who stays on
// this site keeps the port, because a router may forward another port than 443.
func (s site) RedirectHost(r apijail.Redirect) string {
	if r.Hostname == "" || apijail.HostsMatch(s.Hosts, strings.ToLower(r.Hostname)) {
		return cmp.Or(r.Hostname, "${host}") + "${host_port}"
	}

	return r.Hostname
}

// uses reports whether the named file is the site's certificate, one of its password files, or the CAs of a backend.
func (s site) uses(file string) bool {
	return s.File == file ||
		slices.ContainsFunc(s.Access, func(rule accessRule) bool { return rule.File == file }) ||
		slices.ContainsFunc(s.Routes, func(r route) bool { return r.TLS != nil && r.TLS.File == file })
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

// droppedHeaders returns the headers that the configuration removes from requests, because applications expect only a
// proxy to set them. It includes the spellings with underscores, such as X_Real_IP, which a CGI application cannot tell
// from the real ones.
func droppedHeaders() (names []string) {
	replaced := []string{"X-Real-IP", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Port", "X-Forwarded-Proto"}

	removed := []string{
		"Forwarded", "Proxy", "Proxy-Authorization", "Proxy-Connection",
		"X-Forwarded-Prefix", "X-Forwarded-Path", "X-Forwarded-Uri", "X-Original-URI", "X-Original-URL", "X-Rewrite-URL", "X-Script-Name",
		"X-Forwarded-Protocol", "X-Forwarded-Scheme", "X-Forwarded-Server", "X-Forwarded-Ssl",
		"X-Sendfile-Type", "X-Accel-Mapping",
	}

	for _, header := range replaced {
		names = append(names, spellings(header)[1:]...)
	}

	for _, header := range removed {
		names = append(names, spellings(header)...)
	}

	return names
}

// spellings returns a header name, followed by all variants in which some hyphens are underscores.
func spellings(header string) (all []string) {
	word, rest, hasMore := strings.Cut(header, "-")
	if !hasMore {
		return []string{header}
	}

	for _, end := range spellings(rest) {
		all = append(all, word+"-"+end, word+"_"+end)
	}

	return all
}

// render returns the content of nginx.conf and its version, which is a digest of that content. nginx serves the version
// on versionPort, so the agent can tell which configuration is running.
func render(sites []site, host platform) (text []byte, version string) {
	const placeholder = "<version>"
	upstreams := map[string]route{}
	for _, s := range sites {
		for _, r := range s.Routes {
			if r.VIP.IsValid() {
				upstreams[r.Service] = r
			}
		}
	}

	functions := template.FuncMap{"without": without, "quote": quote, "droppedHeaders": droppedHeaders, "listen": host.listen}

	var out bytes.Buffer
	err := template.Must(template.New("").Funcs(functions).Parse(configTemplate)).Execute(&out, map[string]any{
		"Sites":       sites,
		"Serves":      slices.ContainsFunc(sites, func(s site) bool { return len(s.Hosts) > 0 }),
		"Upstreams":   upstreams,
		"Capacity":    host.Capacity,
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
