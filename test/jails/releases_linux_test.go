package jails

import (
	"archive/tar"
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/tlspu/keel/test/support/doctest"
	"github.com/tlspu/keel/test/support/must"
)

// A layerEntry is one entry of a layer's archive.
type layerEntry struct {
	tar.Header

	content string
}

func program(name, script string) layerEntry {
	return layerEntry{tar.Header{Name: name, Mode: 0o755}, "#!/bin/sh\n" + script + "\n"}
}

func (h host) archiveOf(entries ...layerEntry) []byte {
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)

	for _, entry := range entries {
		entry.Size = int64(len(entry.content))
		h.must(w.WriteHeader(&entry.Header))

		_, err := w.Write([]byte(entry.content))
		h.must(err)
	}

	h.must(w.Close())

	return packed.Bytes()
}

func (h host) layerOf(entries ...layerEntry) v1.Layer {
	return static.NewLayer(h.archiveOf(entries...), types.DockerUncompressedLayer)
}

func (h host) baseLayer(name string) v1.Layer {
	layer, err := images[name].layer()
	h.must(err)

	return layer
}

var releaseConfig = v1.Config{Cmd: []string{"/app/serve"}}

// release returns the layers of an application that runs a script, and then serves its version.
func (h host) release(version int, first string) []v1.Layer {
	const serve = "trap exit TERM; %s\necho version-%d >/tmp/index.html; httpd -f -h /tmp -p ${PORT:-80} & wait $!"

	return []v1.Layer{h.baseLayer("busybox"), h.layerOf(
		program("app/serve", fmt.Sprintf(serve, first, version)),
		program("app/work", fmt.Sprintf("trap exit TERM; echo version-%d >/tmp/version; sleep 9d & wait $!", version)),
		program("app/migrate", fmt.Sprintf("echo %d >>/data/migrations", version)),
	)}
}

const (
	deployGuide = "docs/releases.md"
	crashes     = "echo no such column $DB_PASSWORD; exit 1"
)

// TestDeployGuide has root on the server play the part of CI.
func TestDeployGuide(t *testing.T) {
	t.Parallel()

	server := system{options: debian13, setup: "docker.sh"}.boot(t)
	server.installKeel(server.step("Install Keel"))

	for version, first := range map[int]string{1: "", 2: "", 3: crashes} {
		pushLayers(server.internet, server.network, fmt.Sprint("acme/shop:", version), releaseConfig, server.release(version, first)...)
	}

	// Only CI has the login, and Docker with the second version.
	const asCI = "export HOME=/root/ci; "

	server.write("/home/admin/shop/compose.yaml", doctest.Section(t, deployGuide, "Deploy from CI").Blocks(t, "yaml")[0])
	server.write("/root/.ssh/config", "Host server\nHostName localhost\nUser admin\nIdentityFile /root/key\nStrictHostKeyChecking no\nLogLevel error\n")
	server.sh(`chown -R admin: ~admin; mkdir ci; mv .docker ci; install -D /etc/keel/ca.pem /etc/docker/certs.d/` + registry + `/ca.crt
		` + asCI + `docker pull ` + registry + `/acme/shop:2; docker tag ` + registry + `/acme/shop:2 localhost/shop:2`)

	serves := func(version string) {
		t.Helper()
		server.internet.prints(visit+"https://example.com", "^version-"+version+"$")
	}

	server.follow(asCI, deployGuide, "Install the script")
	server.fails("ssh server sudo shop/deploy "+registry+"/acme/shop:1", "run docker login "+registry)

	for _, step := range [][2]string{{"With a private registry", "1"}, {"Without a registry", "2"}, {"Go back", "1"}, {"A bad release", "1"}} {
		server.follow(asCI, deployGuide, step[0])
		serves(step[1])
	}

	server.prints("xargs <~admin/shop/data/migrations", "^1 2 3$")
	server.fails("keel status", "rolled back")

	server.sh("ssh server sudo shop/deploy " + registry + "/acme/shop:1")
	server.prints("keel status", "no problems")
}

// A shop is an application behind an Ingress, on a server with a default agent.
type shop struct {
	project

	registry siteRegistry
	versions int
}

const shopPage = "curl -fsS -m 10 --cacert /root/cert --resolve shop.test:443:192.0.2.1 https://shop.test"

func bootShop(t testing.TB) *shop {
	node, sites := bootWithSites(t)
	sites.pushLayers("nginx:1", images["nginx"].config, node.baseLayer("nginx"))

	node.write("/etc/keel/keel.yaml", `jail-agent: {insecure-registry: ["`+registry+`"], ingress-image: "`+registry+`/nginx:1"}`)
	node.sh(`systemctl restart keel-jail-agent; mkdir -p shop
		openssl req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=shop -addext subjectAltName=DNS:shop.test`)

	return &shop{project: node.newProject("shop", `export CERT="$(cat cert)" KEY="$(cat key)"; `), registry: sites}
}

// declare writes the Compose file, with further keys of the service web, and further lines.
func (s *shop) declare(keys string, lines ...string) {
	web := "web: {image: '" + registry + "/shop:$VERSION', restart: always, environment: [DB_PASSWORD, PORT], " + keys +
		` x-keel: {ingress: {host: shop.test, port: 80, tls: {certificate: "$CERT", key: "$KEY"}}}}`

	s.edit(append([]string{web}, lines...)...)
}

// publish pushes the next version, and selects it.
func (s *shop) publish(first string, files ...layerEntry) {
	s.versions++

	layers := s.release(s.versions, first)
	if len(files) > 0 {
		layers = append(layers, s.layerOf(files...))
	}

	s.registry.pushLayers(fmt.Sprint("shop:", s.versions), releaseConfig, layers...)
	s.write(s.dir+"/.env", fmt.Sprintf("VERSION=%d\nIMAGE=%s/shop:%[1]d\nDB_PASSWORD=hunter2-%[1]d\n", s.versions, registry))
}

func (s *shop) serves(version int) {
	s.Helper()
	s.prints(shopPage, fmt.Sprintf("^version-%d$", version))
}

const (
	defaultCheck = "healthcheck: {test: 'wget -qO /dev/null 127.0.0.1:$${PORT:-80}', start_period: 5s, start_interval: 1s},"
	shortMonitor = "deploy: {update_config: {monitor: 2s}},"
)

func TestReleases_onOneHost(t *testing.T) {
	t.Parallel()

	s := bootShop(t)
	s.declare(defaultCheck)
	s.publish("")
	s.compose("up --wait", "")

	for _, bad := range [][2]string{
		{crashes, `(?s)shop-web \| no such column \(withheld\).*rolled back: command exited with status 1`},
		{"(sleep 4; killall httpd) &", "rolled back: command exited"},
		{"(sleep 3; rm /tmp/index.html) &", "rolled back: readiness probe failed"},
	} {
		s.publish(bad[0])
		s.refuses("up --wait", bad[1])
		s.serves(1)
	}

	s.compose("exec web sh -c 'echo $DB_PASSWORD'", "^hunter2-1$")
	s.fails("keel status", "rolled back")

	s.publish(crashes)
	s.refuses("up --wait", "rolled back")
	s.fails("keel status", "keel logs shop-web --failed-update")
	s.prints("keel logs shop-web --failed-update", "no such column")

	t.Log("the Ingress goes back to the previous port")

	s.sh("sed -i 's/port: 80/port: 81/' shop/compose.yaml")
	s.publish(crashes)
	s.refuses("up --wait", "rolled back")
	s.serves(1)

	t.Log("a version that keeps crashing after it has passed")

	s.declare(shortMonitor)
	s.publish("(until test -e /crash; do sleep 0.2; done; kill 1) &")
	s.compose("up -d", "")
	s.serves(s.versions)
	s.sh("touch /var/db/keel/data/jails+shop-web/fs/crash")
	s.eventually(shopPage + " | grep -x version-1")
	s.refuses("up -d", "would repeat release .* --retry")
	s.serves(1)

	t.Log("only three images stay, and nginx follows its tag")

	s.publish("")
	s.compose("up --wait", "")
	s.eventually("test $(keel image list | grep -c /shop:) = 3; test $(ls /var/db/keel/*/layers | wc -l) = 5")
	s.prints("keel image list", "/shop:1 ")

	s.registry.pushLayers("nginx:1", images["nginx"].config, s.baseLayer("nginx"), s.layerOf(program("patched", "")))
	s.sh("keel image pull " + registry + "/nginx:1")
	s.eventually("keel exec ingress -- /patched; keel status; " + shopPage)
}

// onOneConnection makes curl send a series of requests on one connection, with HTTP/1.1. Debian's nginx is older than
// 1.27.1, so an HTTP/2 connection that is opened during a reload would stay with the old worker and the old backend.
const onOneConnection = "/?[1-50] --rate 20/s --http1.1"

// underLoad requires that no request fails during work. One client keeps its connection, and the other opens an HTTP/2
// connection for each request.
func (s *shop) underLoad(work func()) {
	s.Helper()

	const clients = "while :; do " + shopPage + onOneConnection + "; done & while sleep 0.05; do " + shopPage + " --http2; done"

	s.sh(`rm -f failures; systemd-run -q -u load sh -c 'exec >>/root/pages 2>>/root/failures; ` + clients + `'`)

	work()

	s.prints("systemctl stop load; head failures", "^$")
	s.Logf("%s requests so far", s.sh("grep -c version pages"))
}

// useGuide writes the Compose file of the guide, with a certificate that needs no authority.
func (s *shop) useGuide() {
	file := doctest.Section(s, deployGuide, "Deploy from CI").Blocks(s, "yaml")[0]

	s.write(s.dir+"/compose.yaml", strings.NewReplacer(
		"host: example.com", "host: shop.test",
		"{email: ops@example.com}", `{certificate: "$CERT", key: "$KEY"}`,
	).Replace(file))
}

// runsOnly requires that the site and the worker have the same version, and that no surge replica is left.
func (s *shop) runsOnly(version int) {
	s.Helper()
	s.serves(version)
	s.compose("exec worker cat /tmp/version", fmt.Sprintf("^version-%d$", version))
	s.prints("keel get jails | grep -c ^shop-web-surge || true", "^0$")
}

// answeringWith returns a version of /app/serve that runs a script for each request.
func answeringWith(script string) []layerEntry {
	return []layerEntry{
		program("app/serve", "trap exit TERM; httpd -f -h /app -p 80 & wait $!"),
		program("app/cgi-bin/index.cgi", script),
	}
}

// TestSoakReleases ships releases of a site and a worker under load, with the guide's file and the default settings.
// Every third release is bad. It ships 6, or 50 with KEEL_SOAK=1. KEEL_SEED=N resumes at release N.
func TestSoakReleases(t *testing.T) {
	t.Parallel()

	first := must.Get(strconv.Atoi(cmp.Or(os.Getenv("KEEL_SEED"), "1")))

	last := first + 5
	if os.Getenv("KEEL_SOAK") == "1" {
		last = 50
	}

	s := bootShop(t)
	s.useGuide()
	s.publish("")
	s.compose("up --wait", "")

	good := s.versions

	s.underLoad(func() {
		for seed := first; seed <= last && !t.Failed(); seed++ {
			random := rand.New(rand.NewPCG(uint64(seed), 0))
			delay := fmt.Sprintf("sleep %.1f", 3*random.Float64())

			faults := []struct {
				name  string
				files []layerEntry
				want  string
			}{
				{"a bad worker", []layerEntry{program("app/work", delay+"; echo no queue; exit 1")}, "shop-worker has failed.*no queue"},
				{"status 500", answeringWith(`printf 'Status: 500 Error\r\n\r\n'`), "shop-web has failed: readiness probe failed"},
				{"a crash", []layerEntry{program("app/serve", delay+"; "+crashes)}, "shop-web has failed.*no such column"},
				{"a hang", answeringWith("sleep 9d"), "shop-web has failed"},
			}

			if seed%3 == 0 {
				fault := faults[(seed/3-1)%len(faults)]
				t.Logf("release %d has %s", seed, fault.name)

				s.publish("", fault.files...)
				s.refuses("up --wait", "was rolled back, because "+fault.want)
			} else {
				s.publish(delay)
				s.compose("up --wait", "")
				good = s.versions
			}

			s.runsOnly(good)
		}
	})

	s.eventually("test $(keel image list | grep -c /shop:) -le 4")
}

// TestReleases_interrupted ends releases at their steps. The load only stops for the reboot.
func TestReleases_interrupted(t *testing.T) {
	t.Parallel()

	const (
		inBackground = "keel compose up -d >/root/printed 2>&1 </dev/null & echo $! >/root/pid"
		hasSurge     = "keel get jails | grep 'shop-web-surge.*Running'"
	)

	s := bootShop(t)
	s.declare(defaultCheck+shortMonitor, "worker: {image: '"+registry+"/shop:$VERSION', command: /app/work, "+shortMonitor+"}")
	s.publish("")
	s.compose("up --wait", "")

	// start waits for every command that is in the way, and changes nothing.
	settle := func(version int) {
		t.Helper()
		s.compose("start", "")
		s.runsOnly(version)
	}

	s.underLoad(func() {
		t.Log("the client is killed while the surge replica is starting")
		s.publish("sleep 5")
		s.sh(s.prelude + inBackground)
		s.eventually(hasSurge)
		s.sh("kill -9 $(cat pid)")
		settle(1)

		t.Log("the agent is killed while the surge replica serves")
		s.sh(s.prelude + inBackground)
		s.eventually(shopPage + " | grep -x version-2")
		s.sh("systemctl kill -s KILL --kill-whom=main keel-jail-agent")
		s.eventually("grep 'was rolled back, because keel compose up ended' printed")
		settle(1)

		t.Log("a second up waits for the first")
		s.publish("")
		s.sh(s.prelude + inBackground)
		s.eventually(hasSurge)
		s.compose("up -d", "(?s)Waiting: shop: .*unchanged +jail/shop-web")
		s.runsOnly(3)

		t.Log("the previous release needs neither a file nor the stored password")
		s.sh("keel compose -p shop rollback")
		s.runsOnly(1)
		s.compose("exec web sh -c 'echo $DB_PASSWORD'", "^hunter2-1$")
		s.refuses("up -d", "would repeat release")
		s.compose("up -d --retry", "")
		s.runsOnly(3)
	})

	t.Log("the host reboots while the surge replica serves")
	s.publish("sleep 5")
	s.sh(s.prelude + inBackground)
	s.eventually(shopPage + " | grep -x version-4")
	s.must(s.Reboot(t.Context()))
	s.eventually(shopPage + " | grep -x version-3")
	settle(3)

	t.Log("a site with uploads only goes back on request, and up says so")
	s.declare(defaultCheck + shortMonitor + "volumes: [data:/uploads],")
	s.publish("")
	s.compose("up --wait --remove-orphans", "")
	s.publish(crashes)
	s.refuses("up --wait --wait-timeout 30", "(?s)Note: services.web cannot be rolled back.*shop-web: the new version is still in place")
	s.compose("rollback", "ready again on the previous version: shop-web")
	s.serves(s.versions - 1)
}

// TestReleases_drainConnections has a download that ends during a release, and a WebSocket that never ends.
func TestReleases_drainConnections(t *testing.T) {
	t.Parallel()

	const (
		download = `printf 'Content-Type: text/plain\r\n\r\n'; until test -e /tmp/enough; do echo data; sleep 0.2; done; echo complete`
		socket   = `printf 'HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n'
			while printf '\201\005tick\n'; do sleep 0.2; done`

		handshake = "GET /cgi-bin/socket HTTP/1.1\r\nHost: shop.test\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n"
	)

	programs := []layerEntry{program("tmp/cgi-bin/download", download), program("tmp/cgi-bin/socket", socket)}

	s := bootShop(t)
	s.declare(defaultCheck + shortMonitor + "stop_grace_period: 20s,")
	s.publish("", programs...)
	s.compose("up --wait", "")

	s.write("/root/handshake", handshake)
	s.sh(`systemd-run -q -u socket sh -c 'openssl s_client -quiet -servername shop.test 192.0.2.1:443 </root/handshake >/root/frames'
		systemd-run -q -u download sh -c '` + shopPage + `/cgi-bin/download -N -m 100 >/root/download && touch /root/downloaded'`)
	s.eventually("grep -a '101 Switching' frames; grep -aq tick frames; grep -q data download")

	s.publish("", programs...)
	s.sh(s.prelude + "(keel compose up -d && touch /root/released) >/root/printed 2>&1 </dev/null &")
	s.eventually(shopPage + " | grep -x version-2")

	t.Log("both connections continue on the old version, long after the switch")
	s.eventually("test $(grep -ac tick frames) -gt " + s.sh("echo $(($(grep -ac tick frames) + 15))"))
	s.compose("exec web touch /tmp/enough", "")
	s.eventually("test -e downloaded; tail -1 download | grep -x complete")

	t.Log("the WebSocket is closed after the grace period")
	s.eventually("test -e released; ! systemctl is-active socket")
	s.serves(2)
}

// TestReleases_renameAService moves the Ingress to another jail and back, under fast and slow requests.
func TestReleases_renameAService(t *testing.T) {
	t.Parallel()

	s := bootShop(t)
	s.declare(defaultCheck + shortMonitor)
	s.publish("", program("tmp/cgi-bin/slow", `sleep 3; printf 'Content-Type: text/plain\r\n\r\nslow\n'`))
	s.compose("up --wait", "")

	for _, path := range []string{"/", "/cgi-bin/slow"} {
		s.sh("systemd-run -q sh -c 'while sleep 0.05; do " + shopPage + path + "; done >>/root/answers 2>&1'")
	}

	s.sh("sed -i 's/web:/site:/' shop/compose.yaml")
	s.compose("up --wait --remove-orphans", "deleted +jail/shop-web")
	s.compose("rollback", "")

	s.eventually("keel get jails shop-site | grep Stopped")
	s.eventually("test $(grep -c slow answers) -gt " + s.sh("grep -c slow answers"))
	s.prints("sort -u answers", "^slow\nversion-1$")
}

// BenchmarkSurge measures up -d with the default timings, for a program that starts in three seconds.
//
// The aim is 19 s: two starts, the monitor period of ten seconds, and three seconds for everything else.
func BenchmarkSurge(b *testing.B) {
	s := bootShop(b)

	for _, kind := range [][2]string{{"one", ""}, {"healthcheck", defaultCheck}} {
		s.declare(kind[1])
		s.publish("")
		s.compose("up -d", "")

		s.publish("sleep 3")
		b.ReportMetric(s.seconds(s.prelude+"keel compose up -d"), kind[0]+"-s")
	}
}
