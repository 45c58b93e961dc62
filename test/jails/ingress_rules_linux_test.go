package jails

import (
	"regexp"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/doctest"
)

// mirror is a web server that answers every request with its head, in one line.
const mirror = `while read -r line && [ ${#line} -gt 1 ]; do head="$head${line%?};"; done
printf 'HTTP/1.0 200 OK\r\nX-Powered-By: sh\r\nX-Frame-Options: ALLOW\r\n\r\nmirror %s' "$head"`

// A guardedSite is the application of the guide, with every example in its override file.
type guardedSite struct {
	*shop

	visitor host // 192.0.2.2
}

// ask returns a command that prints the response to a request for a URL, which is sent exactly as it is written.
func ask(url string, options ...string) string {
	return "curl -sSik -m 10 --path-as-is --connect-to ::192.0.2.1: " + strings.Join(options, " ") + " " + quote(url)
}

// configure deploys the examples of some sections of the guide, followed by one more override.
func (g guardedSite) configure(override string, headings ...string) string {
	command := g.prelude + "TEAM_PASSWORD=${TEAM_PASSWORD-hunter2} keel compose -f compose.yaml"

	for _, heading := range headings {
		file := strings.ReplaceAll(heading, " ", "-") + ".yaml"
		g.write(g.dir+"/"+file, doctest.Section(g, ingressGuide, heading).Blocks(g, "yaml")[0])
		command += " -f " + file
	}

	g.write(g.dir+"/last.yaml", "services: {web: {x-keel: {ingress: {"+override+"}}}}")

	return command + " -f last.yaml up --wait"
}

func TestIngress_rules(t *testing.T) {
	t.Parallel()

	s := bootShop(t)
	g := guardedSite{shop: s, visitor: s.registry.host}

	s.publish("", program("app/serve", "exec nc -ll -p 80 -e /app/mirror"), program("app/mirror", mirror))
	s.edit("web: {image: '" + registry + "/shop:1', restart: always, init: true, deploy: {update_config: {monitor: 1s}}}")
	s.sh("openssl req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=shop -addext subjectAltName=DNS:example.com,DNS:www.example.com")

	g.plainHTTP()
	g.everythingOverHTTPS()
	g.badInput()
	g.behindAProxy()
}

func (g guardedSite) plainHTTP() {
	g.sh(g.configure("", "Serve plain HTTP"))

	g.visitor.prints(ask("http://example.com/", "-H 'X-Forwarded-For: 1.2.3.4' -H 'X-Forwarded-Proto: https'"),
		"X-Forwarded-For: 192.0.2.2;.*X-Forwarded-Port: 80;X-Forwarded-Proto: http;")
	g.visitor.fails(ask("https://example.com/"), "unrecognized name")
	g.eventually("keel status")
}

const ownCertificate = `host: example.com, port: 80, tls: {certificate: "$CERT", key: "$KEY"}`

var everySection = []string{"Redirect visitors", "Set response headers", "Restrict access"}

func (g guardedSite) everythingOverHTTPS() {
	g.sh(g.configure(ownCertificate, everySection...))

	const login = "-u ann:hunter2"

	for request, want := range map[string]string{
		ask("https://www.example.com/a%20b?c=d"):            `(?s)^\S+ 308.*location: https://example.com/a%20b\?c=d\s`,
		ask("https://example.com/.well-known/carddav?a=b"):  `(?s)^\S+ 302.*location: https://example.com/remote.php/dav/\?a=b\s`,
		ask("https://example.com/"):                         `(?s)^\S+ 200.*strict-transport-security: max-age=31536000\s.*mirror`,
		ask("https://example.com/administrator?next=/../a"): `^\S+ 200`,
		ask("https://example.com/admin"):                    `(?s)^\S+ 401.*strict-transport-security`,
		ask("https://example.com/admin", login):             `^\S+ 200`,
		ask("https://example.com/admin", "-u ann:HUNTER2"):  `^\S+ 401`,
		ask("https://example.com/admin", "-u ann:"):         `^\S+ 401`,
		ask("http://example.com/admin"):                     `^\S+ 308`,
		ask("https://example.com/metrics", "-H 'X-Forwarded-For: 192.168.1.5' -H 'X-Real-IP: 192.168.1.5'"): `^\S+ 403`,
	} {
		g.visitor.prints(request, want)
	}

	g.visitor.prints(ask("https://example.com/")+" | grep -i -e x-powered-by -e x-frame-options", "^x-frame-options: DENY$")

	for _, spelling := range []string{
		"/admin/", "/ADMIN", "/%61dmin", "//admin", "/./admin", "/a/../admin", "/admin/../a", "/admin/%2e%2E/a", "/admin%2f..%2fa",
		"/a/..;/admin", "/;a/admin", "/admin;a", "/admin.json", `/a\..\admin`, "/%5cadmin", "/a#/../admin", "https://example.com/admin",
	} {
		g.visitor.prints(ask("https://example.com", "--http1.1 --request-target", quote(spelling)), `^\S+ 40[01]`)
	}

	// The health endpoint needs no login, and reveals nothing of the backend.
	for _, scheme := range []string{"http", "https"} {
		out := g.visitor.sh(ask(scheme + "://example.com/.well-known/keel/health"))

		if !regexp.MustCompile(`^\S+ 200`).MatchString(out) || strings.Contains(out, "mirror") {
			g.Errorf("the health endpoint answered\n%s", out)
		}
	}

	g.sh("export TEAM_PASSWORD=changed; " + g.configure(ownCertificate, everySection...))
	g.visitor.eventually(ask("https://example.com/admin", "-f -u ann:changed"))
	g.visitor.prints(ask("https://example.com/admin", login), `^\S+ 401`)
	g.sh("! { journalctl; keel logs ingress; keel get ingresses -o yaml; cat /var/db/keel/ingress/*; } | grep hunter2")
}

func (g guardedSite) badInput() {
	g.fails("export TEAM_PASSWORD=; "+g.configure(ownCertificate, everySection...), "empty password for the user ann")
	g.fails("keel delete secret shop-team", "in use: delete or change ingress/shop-example-com")

	for fields, want := range map[string]string{
		`responseHeaderModifier: {set: [{name: A, value: "a\nb"}]}`:   "line break",
		`redirects: [{from: example.com, hostname: www.example.com}]`: "in a loop",
		`access: [{basicAuth: {secret: typo}}]`:                       "secret typo does not exist",
	} {
		g.fails(g.configure(ownCertificate+", "+fields, everySection...), want)
	}

	g.visitor.prints(ask("https://example.com/admin", "-u ann:changed"), `^\S+ 200`)
}

func (g guardedSite) behindAProxy() {
	const (
		forwarded = "-H 'X-Forwarded-For: 6.6.6.6, 192.168.1.5' -H 'X-Forwarded-Proto: https'"
		rules     = "trustedProxies: [192.0.2.2, 10.0.0.0/8, 172.16.0.0/12], access: [{prefix: /lan, allowedNetworks: [10.0.0.0/8, 172.16.0.0/12]}, " +
			"{prefix: /admin/guests, basicAuth: {secret: team}}]"
	)

	g.sh(g.configure(rules, "Serve plain HTTP", "Run behind another proxy", "Restrict access"))

	g.visitor.prints(ask("http://example.com/metrics", forwarded), "X-Forwarded-For: 192.168.1.5;.*X-Forwarded-Port: 443;X-Forwarded-Proto: https;")
	g.visitor.prints(ask("http://example.com/metrics", "-H 'X-Forwarded-For: 192.168.1.5, 6.6.6.6'"), `^\S+ 403`)

	// The login of a nested rule is only valid for the exact spelling of its path.
	g.visitor.prints(ask("http://example.com/admin/guests/a", "-u ann:hunter2"), `^\S+ 200`)
	g.visitor.prints(ask("http://example.com/admin/guests.a", "-u ann:hunter2"), `^\S+ 401`)

	// The host itself is not a trusted proxy. Neither is the relay for loopback and IPv6, whose address is private.
	g.prints(ask("http://example.com/", forwarded), "X-Forwarded-For: 192.0.2.1;.*X-Forwarded-Proto: http;")

	const relayed = "curl -sSi -m 10 -H 'Host: example.com' " + forwarded + " http://127.0.0.1"

	g.prints(relayed+"/", `X-Forwarded-For: (10|172)\..*X-Forwarded-Proto: http;`)
	g.prints(relayed+"/lan", `^\S+ 403`)
}
