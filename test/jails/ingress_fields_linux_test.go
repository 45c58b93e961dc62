package jails

import (
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/doctest"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// severalSites returns a Compose file with the guide's two sites, and with services that can visit them. The service
// tunnel is a trusted proxy of the first site.
func severalSites(t testing.TB) string {
	const client = "{image: '" + siteImage + ":1', restart: always, init: true}"

	example := doctest.Section(t, ingressGuide, "Serve several sites from one service").Blocks(t, "yaml")[0]

	return strings.NewReplacer(
		"  web:\n", "  probe: "+client+"\n  tunnel: "+client+"\n  web:\n"+
			"    image: "+registry+"/mirror:1\n    restart: always\n    init: true\n    deploy: {update_config: {monitor: 1s}}\n",
		"compression: gzip", "compression: gzip, trustedProxies: [tunnel]",
		"192.168.1.0/24", "192.0.2.2, 10.0.0.0/8",
	).Replace(example)
}

// mirrorPage is like mirror, but its response is HTML.
var mirrorPage = strings.Replace(mirror, "X-Powered-By: sh", "Content-Type: text/html", 1)

// checkSeveralSites visits the sites of severalSites, which the node serves at an address.
func checkSeveralSites(p project, visitor host, address string) {
	from := func(service, site string) string {
		return p.prelude + "keel compose exec -T " + service + " wget -qO- --header 'Host: " + site +
			"' --header 'X-Forwarded-For: 198.51.100.7' --header 'X-Forwarded-Proto: https' http://" + address
	}

	p.eventually(from("tunnel", "example.com") + " | grep 'X-Forwarded-For: 198.51.100.7;.*X-Forwarded-Proto: https;'")
	p.prints(from("probe", "example.com"), `X-Forwarded-For: 10\..*X-Forwarded-Proto: http;`)

	p.eventually(from("probe", "admin.example.com"))
	p.fails(from("tunnel", "admin.example.com"), "403")

	visit := "curl -fsSi -m 10 --compressed --connect-to ::" + address + ":80 "
	visitor.prints(visit+"http://admin.example.com", "mirror")
	visitor.prints(visit+"http://example.com:8080", "(?s)Content-Encoding: gzip.*mirror.*Host: example.com:8080;")
}

// publishRegistry returns the guide's example of a backend by address, with the test's registry as the device.
func publishRegistry(h host) string {
	return strings.Replace(h.commands(ingressGuide, "Publish a device or a program of the host"), "192.168.1.20, port: 8123", "192.0.2.2, port: 5000", 1)
}

func TestIngress_fieldsOnAHost(t *testing.T) {
	t.Parallel()

	s := bootShop(t)
	visitor := s.registry.host

	s.registry.pushLayers("mirror:1", releaseConfig, s.baseLayer("busybox"),
		s.layerOf(program("app/serve", "exec nc -ll -p 80 -e /app/mirror"), program("app/mirror", mirrorPage)))

	s.write(s.dir+"/compose.yaml", severalSites(t))
	s.compose("up --wait", "")
	checkSeveralSites(s.project, visitor, "192.0.2.1")

	t.Log("backends by address")

	s.sh(publishRegistry(s.host))
	visitor.prints(ask("http://home.example.com/v2/"), "Docker-Distribution-Api-Version")

	for backend, want := range map[string]string{
		"169.254.169.254, port: 80": "metadata service",
		"192.0.2.1, port: 7623":     "a port of Keel itself",
		"10.77.0.3, port: 80":       "name the backend's service",
	} {
		s.fails(strings.Replace(publishRegistry(s.host), "192.0.2.2, port: 5000", backend, 1), want)
	}

	s.sh("systemd-run -u program busybox httpd -f -p 10.77.0.1:3000 -h /etc\n" +
		strings.Replace(publishRegistry(s.host), "192.0.2.2, port: 5000", "10.77.0.1, port: 3000", 1))
	visitor.prints(ask("http://home.example.com/passwd"), "root:")

	t.Log("a commit cannot open the second site")

	s.sh("sed -i.good 's/, probe]/, probe, tunnel]/' shop/compose.yaml")
	s.refuses("update", "would lose the limits of allowedNetworks")
	s.sh("mv shop/compose.yaml.good shop/compose.yaml")

	t.Log("the nightly update tries a new nginx first")

	const nginxPID = "pgrep -of '^nginx: master'"

	before := s.sh(nginxPID)
	s.pushNginx(program("usr/sbin/nginx", "echo unknown directive; exit 1"))
	s.compose("update", "changed +image/.*nginx")
	s.eventually("keel status 2>&1 | grep 'nginx keeps its previous image'")
	s.prints(nginxPID, "^"+before+"$")
	s.prints("keel logs ingress --failed-update", "unknown directive")

	s.pushNginx(program("patched", ""))
	s.compose("update", "changed +image/.*nginx")
	s.eventually("keel exec ingress -- /patched; keel status")
	visitor.eventually(ask("http://example.com/", "-f"))
}

func (s *shop) pushNginx(change layerEntry) {
	s.registry.pushLayers("nginx:1", images["nginx"].config, s.baseLayer("nginx"), s.layerOf(change))
}

func TestIngress_withCaddyBehindIt(t *testing.T) {
	t.Parallel()
	parts.Need(t, "caddy")

	s := bootShop(t)

	config := releaseConfig
	config.Cmd = strings.Fields("/caddy run --config /etc/caddy/Caddyfile")

	caddy := program("caddy", "")
	caddy.content = string(must.Get(os.ReadFile(parts.Path("caddy"))))
	s.registry.pushLayers("library/caddy:2", config, s.baseLayer("nginx"), s.layerOf(caddy))

	example := withTestRegistry(doctest.Section(t, ingressGuide, "Run Caddy behind the Ingress").Blocks(t, "yaml")[0])

	s.write(s.dir+"/compose.yaml", strings.Replace(example, "port: 80}", "port: 80, protocol: HTTP}", 1))
	s.write(s.dir+"/Caddyfile", "{\nservers {\ntrusted_proxies static private_ranges\n}\n}\n:80 {\nrespond {client_ip}\n}")
	s.compose("up --wait", "")
	s.registry.prints(ask("http://example.com/"), "192.0.2.2$")
}

func TestIngress_fieldsInACluster(t *testing.T) {
	t.Parallel()

	c := bootCluster(t)
	edge := c.nodes[0]

	pushLayers(c.host, c.network, "mirror:1", releaseConfig, c.baseLayer("busybox"),
		c.layerOf(program("app/serve", "exec nc -ll -p 80 -e /app/mirror"), program("app/mirror", mirrorPage)))
	pushLayers(c.host, c.network, "site:1", releaseConfig, c.baseLayer("busybox"), c.layerOf(program("app/serve", "exec sleep 1d")))
	pushImage(c.host, c.network, "first", "nginx:stable")

	// This registry speaks only HTTPS, so another server is the device.
	c.sh("mkdir /srv/device; echo a device >/srv/device/index.html; systemd-run busybox httpd -f -p 8123 -h /srv/device")
	publishDevice := strings.Replace(publishRegistry(edge), "port: 5000", "port: 8123", 1)

	// Root has a site of its own before the node joins.
	edge.write("/etc/keel/keel.yaml", "jail-agent: {registry-ca: /etc/keel/ca.pem, ingress-image: "+registry+"/library/nginx:stable}")
	edge.sh("systemctl start keel-jail-agent; keel image pull " + registry + "/library/nginx:stable\n" +
		strings.NewReplacer("name: home", "name: own", "home.example.com", "'*.example.org'").Replace(publishDevice) +
		"systemctl stop keel-jail-agent; rm /etc/keel/keel.yaml")

	c.write("/etc/keel/keel.yaml", `controlplane: {advertise-addr: ["192.0.2.2:7620"]}`)
	c.sh("systemctl start keel-controlplane")
	c.join("192.0.2.2:7620")
	c.sh(asOperator + "keel cluster cordon node-2 node-3")

	t.Log("the operator cannot take root's site")

	c.eventually(asOperator + "keel get nodes -o yaml | grep -w own")
	c.fails(asOperator+strings.Replace(publishDevice, "home.example.com", "mail.example.org", 1), "belongs to the node's own ingress own")

	t.Log("an address needs the node's permission")

	c.fails(asOperator+publishDevice, "backend 192.0.2.2:8123 is not allowed: add it to the agent's --allow-backend")
	c.eventually(visit + "-i http://home.example.com/ | grep '^HTTP/1.1 503'")

	edge.sh(`sed -i s/nginx:1.27/nginx:stable/ /etc/keel/keel.yaml; echo '  allow-backend: [192.0.2.2:8123]' >>/etc/keel/keel.yaml
		systemctl restart keel-jail-agent`)
	c.eventually(visit + "http://home.example.com/ | grep 'a device'")
	c.eventually(asOperator + publishDevice)

	t.Log("services by name")

	p := c.newProject("shop", asOperator)
	p.write(p.dir+"/compose.yaml", severalSites(t))
	p.compose("up --wait", "")
	checkSeveralSites(p, c.host, "192.0.2.11")

	t.Log("the node follows the stable branch")

	pushImage(c.host, c.network, "second", "nginx:stable")
	edge.sh(edge.commands(ingressGuide, "Keep nginx up to date") + "systemctl start keel-nginx.service")
	edge.eventually("keel exec ingress -- env | grep TAG=second")
	c.eventually(visit + "-f http://example.com/")
}
