package jails

import (
	"archive/tar"
	"bytes"
	"fmt"
	"os"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/tlspu/keel/test/support/doctest"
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
		program("app/migrate", fmt.Sprintf("echo %d >>/data/migrations", version)),
	)}
}

const (
	deployGuide = "docs/guides/deploy-from-ci.md"
	crashes     = "echo no such column $DB_PASSWORD; exit 1"
)

// TestDeployGuide has root on the server play the part of CI.
func TestDeployGuide(t *testing.T) {
	t.Parallel()

	server := system{options: debian13, setup: "docker.sh"}.boot(t)
	server.sudo(server.step("Install Keel"))

	for version, first := range map[int]string{1: "", 2: "", 3: crashes} {
		pushLayers(server.internet, server.network, fmt.Sprint("acme/shop:", version), releaseConfig, server.release(version, first)...)
	}

	// Only CI has the login, and Docker with the second version.
	const asCI = "export HOME=/root/ci; "

	server.write("/home/admin/shop/compose.yaml", doctest.Page(t, deployGuide).Blocks(t, "yaml")[0])
	server.write("/root/.ssh/config", "Host server\nHostName localhost\nUser admin\nIdentityFile /root/key\nStrictHostKeyChecking no\nLogLevel error\n")
	server.sh(`chown -R admin: ~admin; mkdir ci; mv .docker ci; install -D /etc/keel/ca.pem /etc/docker/certs.d/` + registry + `/ca.crt
		` + asCI + `docker pull ` + registry + `/acme/shop:2; docker tag ` + registry + `/acme/shop:2 localhost/shop:2`)

	serves := func(version string) {
		t.Helper()
		server.internet.prints(visit+"https://example.com", "^version-"+version+"$")
	}

	server.follow(asCI, deployGuide, "Install the script")
	server.fails("ssh server sudo shop/deploy "+registry+"/acme/shop:1", "run docker login "+registry)

	for _, step := range [][2]string{{"With a private registry", "1"}, {"Without a registry", "2"}, {"A bad release", "2"}, {"Go back", "1"}} {
		server.follow(asCI, deployGuide, step[0])
		serves(step[1])
	}

	server.prints("xargs <~admin/shop/data/migrations", "^1 2 3 1$")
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

	node.installRestic()
	node.write("/etc/keel/keel.yaml", `jail-agent: {insecure-registry: ["`+registry+`"], ingress-image: "`+registry+`/nginx:1", `+backupPathFlag+`}`)
	node.sh(`systemctl restart keel-jail-agent; mkdir -p shop /srv/backups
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
func (s *shop) publish(first string) {
	s.versions++
	s.registry.pushLayers(fmt.Sprint("shop:", s.versions), releaseConfig, s.release(s.versions, first)...)
	s.write(s.dir+"/.env", fmt.Sprintf("VERSION=%d\nDB_PASSWORD=hunter2-%[1]d\n", s.versions))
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

	t.Log("only three images stay, and nginx follows its tag")

	s.publish("")
	s.compose("up --wait", "")
	s.eventually("test $(keel image list | grep -c /shop:) = 3; test $(ls /var/db/keel/*/layers | wc -l) = 5")
	s.prints("keel image list", "/shop:1 ")

	s.registry.pushLayers("nginx:1", images["nginx"].config, s.baseLayer("nginx"), s.layerOf(program("patched", "")))
	s.sh("keel image pull " + registry + "/nginx:1")
	s.eventually("keel exec ingress -- /patched; keel status; " + shopPage)
}

// underLoad requires that no request fails during work.
func (s *shop) underLoad(work func()) {
	s.Helper()
	s.sh(`rm -f failures; systemd-run -q -u load sh -c 'while :; do ` + shopPage + `/?[1-50] --rate 20/s >>/root/pages 2>>/root/failures; done'`)

	work()

	s.prints("systemctl stop load; head failures", "^$")
	s.Logf("%s requests so far", s.sh("grep -c version pages"))
}

// TestSoakReleases ships 5 releases to one host, or 50 with KEEL_SOAK=1. Every fifth one is bad.
func TestSoakReleases(t *testing.T) {
	t.Parallel()

	count := 5
	if os.Getenv("KEEL_SOAK") == "1" {
		count = 50
	}

	s := bootShop(t)
	s.declare(defaultCheck + shortMonitor + "volumes: ['/etc/localtime:/etc/localtime:ro', './conf:/conf:ro'],")
	s.publish("")
	s.compose("up --wait", "")

	s.underLoad(func() {
		for release := 1; release <= count && !t.Failed(); release++ {
			if release%5 != 0 {
				s.publish("")
				s.compose("up -d", "")
				s.serves(s.versions)

				continue
			}

			s.publish(crashes)
			s.refuses("up -d", "was rolled back")
			s.serves(s.versions - 1)

			s.eventually("test $(ls /var/db/keel/*/layers | wc -l) -le 5")
			t.Logf("after %d releases: %s KiB", release, s.sh("du -sxk /var/db/keel 2>/dev/null | cut -f1"))
		}
	})
}

// BenchmarkSurge measures up -d with the default timings, for a program that starts in three seconds.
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
