package jails

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/tlspu/keel/test/support/must"
)

// A clusterShop is an application with a site and a worker, on three nodes. Its Ingress is on the first.
type clusterShop struct {
	project

	cluster  cluster
	versions int
}

const clusterShopPage = "curl -fsS -m 10 --cacert /root/cert --resolve shop.test:443:192.0.2.11 https://shop.test"

func bootClusterShop(t *testing.T) *clusterShop {
	c := bootCluster(t)
	c.write("/etc/keel/keel.yaml", `controlplane: {advertise-addr: ["192.0.2.2:7620"], heartbeat-interval: `+heartbeatInterval()+"}")
	c.sh(c.commands(clusterGuide, "Start the control plane"))
	c.join("192.0.2.2:7620")

	c.sh(`mkdir -p shop
		openssl req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=shop -addext subjectAltName=DNS:shop.test`)

	return &clusterShop{project: c.newProject("shop", asOperator+`export CERT="$(cat cert)" KEY="$(cat key)"; `), cluster: c}
}

// publish pushes the next version with further files.
func (s *clusterShop) publish(files ...layerEntry) (version int) {
	s.versions++

	layers := append(s.release(s.versions, ""), s.layerOf(append(files, program("app/nothing", ""))...))
	pushLayers(s.cluster.host, s.cluster.network, fmt.Sprint("shop:", s.versions), releaseConfig, layers...)

	return s.versions
}

// declare writes the Compose file. The site has no health check, so only Keel's own request can find a bad version.
func (s *clusterShop) declare(site string, version int) {
	common := fmt.Sprintf("image: '%s/shop:%d', restart: always, environment: {DB_PASSWORD: hunter2-%[2]d}, ", registry, version)

	s.edit(
		site+": {"+common+`deploy: {replicas: 2, update_config: {monitor: 5s}},
      x-keel: {ingress: {host: shop.test, port: 80, node: node-1, tls: {certificate: "$CERT", key: "$KEY"}}}}`,
		"worker: {"+common+"command: /app/work, deploy: {update_config: {monitor: 5s}}}",
	)
}

func (s *clusterShop) runs(site, worker int) {
	s.Helper()
	s.prints(clusterShopPage, fmt.Sprintf("^version-%d$", site))
	s.compose("exec worker cat /tmp/version", fmt.Sprintf("^version-%d$", worker))
}

// TestSoakClusterReleases ships renames and releases to a cluster under load. It ships 4, or 20 with KEEL_SOAK=1.
// KEEL_SEED=N resumes at release N.
func TestSoakClusterReleases(t *testing.T) {
	t.Parallel()

	first := must.Get(strconv.Atoi(cmp.Or(os.Getenv("KEEL_SEED"), "1")))

	last := first + 3
	if os.Getenv("KEEL_SOAK") == "1" {
		last = 20
	}

	crash := []layerEntry{program("app/serve", "echo ok >/tmp/index.html; timeout 3 httpd -f -h /tmp -p 80; "+crashes)}
	status500 := answeringWith(`printf 'Status: 500 Error\r\n\r\n'`)
	badWorker := []layerEntry{program("app/work", "echo no queue; exit 1")}

	kinds := []struct {
		name    string
		renames bool
		flag    string
		files   []layerEntry
		want    string // in the output of a bad release
	}{
		{name: "a rename", renames: true, flag: "--wait"},
		{name: "a rename that crashes", renames: true, flag: "--wait", files: crash, want: "has halted"},
		{name: "a rename without --wait", renames: true, flag: "-d"},
		{name: "a site that crashes", flag: "-d", files: crash, want: "was rolled back"},
		{name: "a release", flag: "--wait"},
		{name: "a rename that answers 500", renames: true, flag: "--wait --wait-timeout 30", files: status500, want: "not started +ingress/"},
		{name: "a bad worker", flag: "--wait", files: badWorker, want: "keel rollout undo service/shop-web"},
		{name: "a rename", renames: true, flag: "-d"},
		{name: "a site that answers 500", flag: "--wait --wait-timeout 30", files: status500, want: "not started +service/shop-worker"},
		{name: "a rename", renames: true, flag: "--wait"},
	}

	s := bootClusterShop(t)
	site := "web"
	good := s.publish()

	s.declare(site, good)
	s.compose("up --wait", "")

	// One client keeps its connection, and the other opens one for each request.
	for _, requests := range []string{onOneConnection, "; sleep 0.05"} {
		s.sh(`systemd-run -q sh -c 'while :; do ` + clusterShopPage + requests + `; done >>/root/pages 2>>/root/failures'`)
	}

	for seed := first; seed <= last && !t.Failed(); seed++ {
		kind := kinds[(seed-1)%len(kinds)]
		t.Logf("release %d is %s", seed, kind.name)

		nextSite := site
		if kind.renames {
			nextSite = fmt.Sprint("web", seed)
		}

		version := s.publish(kind.files...)
		s.declare(nextSite, version)

		if kind.want == "" {
			s.compose("up --remove-orphans "+kind.flag, "")

			site = nextSite
			good = version
		} else {
			s.refuses("up --remove-orphans "+kind.flag, kind.want)

			// up returns when a rollback begins, so a bad worker may not have been replaced yet.
			s.eventually(s.prelude + fmt.Sprintf("keel compose exec worker cat /tmp/version | grep -x version-%d", good))

			s.declare(site, good)
			s.compose("up --remove-orphans --wait", "")
		}

		s.runs(good, good)
		s.prints(asOperator+"keel get services | grep -c ^shop-", "^2$")
		s.prints("head failures", "^$")
	}

	t.Logf("%s requests", s.sh("wc -l <pages"))
}
