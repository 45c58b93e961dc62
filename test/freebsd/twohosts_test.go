//go:build freebsd_vm

package freebsd

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"
)

// operator makes keel manage the cluster instead of the host.
const operator = "export KEEL_CONTEXT=/var/db/keel-controlplane/operator.json\n"

const bothAlive = operator + "test $(keel get nodes | grep -c Alive) = 2"

var formed sync.Once

// cluster returns two hosts that are the nodes node-0 and node-1. The first has the control plane.
func cluster(t *testing.T) (first, second host) {
	t.Helper()
	nodes := hosts(t, 2)
	first = nodes[0]

	formed.Do(func() {
		if _, err := nodes[1].try("grep node-1 /etc/keel/keel.yaml", nil); err == nil { // after an earlier run
			first.run("service keel_controlplane restart")
			first.eventually(bothAlive)

			return
		}

		server := first.address() + ":7620"
		first.run("sysrc keel_controlplane_advertise_addr=" + server)
		first.run("service keel_controlplane enable; service keel_controlplane start")
		first.eventually(operator + "keel get nodes")

		for i, node := range nodes {
			token := first.run(operator + "keel cluster token")
			settings := fmt.Sprintf("jail-agent: {node-id: node-%d, join: [%q], token: %s}\n", i, server, token)

			node.run("mkdir -p /etc/keel; install -m 600 /dev/null /etc/keel/keel.yaml")
			node.write("/etc/keel/keel.yaml", []byte(settings))
			node.run("service keel_jail_agent restart")
			first.eventually(fmt.Sprintf(operator+"keel get nodes | grep 'node-%d .*Alive'", i))
		}
	})

	return first, nodes[1]
}

// service writes web.yaml, which declares the Service web with two replicas.
func (h host) service(command, dataPath string) {
	h.Helper()

	const document = `{apiVersion: keel/v1, kind: Service, metadata: {name: web}, spec: {
  replicas: 2, port: 80, updateStrategy: RollingUpdate, dataPath: %s,
  template: {image: base/system, command: %s, restartPolicy: Always}}}`

	h.write("web.yaml", fmt.Appendf(nil, document, dataPath, command))
}

// applyService allows for emulated hosts, on which an update can take the default of five minutes.
const applyService = operator + "keel apply -f web.yaml --wait --timeout 15m"

func (h host) startService(dataPath string) {
	h.Helper()

	h.service("[/bin/workload, serve, v1]", dataPath)
	h.afterwards(operator + "keel delete service web --wait")
	h.run(applyService)
}

// client starts a jail on a node, and returns the command that runs the workload there.
func (h host) client(node string) (workload string) {
	h.Helper()
	name := "client-" + node

	h.write(name+".yaml", []byte("{apiVersion: keel/v1, kind: Jail, metadata: {name: "+name+"}, "+
		`spec: {image: base/system, command: [/bin/sleep, "10000"], restartPolicy: Always}}`))
	h.run(operator + "keel apply -f " + name + ".yaml --wait --node " + node)
	h.afterwards(operator + "keel delete jail " + name + " --wait")

	return "jexec keel-" + name + " /bin/workload "
}

// observe requests a URL until the returned function is called, which checks how many requests
// have failed.
func (h host) observe(workload, url string) (stop func(tolerated int)) {
	h.Helper()

	h.run("rm -f observed; daemon -f -p observer.pid -o observed " + workload + "watch " + url)
	h.afterwards("pkill -F observer.pid 2>/dev/null || :")
	h.eventually("test -s observed")

	return func(tolerated int) {
		h.Helper()

		const enough = 10

		observed := h.run("pkill -F observer.pid; cat observed")
		if strings.Count(observed, "failed") > tolerated || strings.Count(observed, "\n") < enough {
			h.Errorf("the observer saw:\n%s", observed)
		}
	}
}

// observesOnly requires one version to answer the next requests of the running observer. They take
// 20 seconds or more, so they also meet a replica that answers only between its crashes.
func (h host) observesOnly(version string) {
	h.Helper()

	const requests = 40

	// The request that is under way does not count.
	from := h.run("echo $(($(wc -l <observed) + 2))")
	answers := fmt.Sprintf("tail -n +%s observed | head -n %d", from, requests)

	h.eventually(fmt.Sprintf("test $(%s | wc -l) -eq %d", answers, requests))
	h.prints(answers, `\A(`+version+` .*\n?)+\z`)
}

func TestCluster_servesAndUpdates(t *testing.T) {
	for _, dataPath := range []string{"Relay", "Kernel"} {
		t.Run(dataPath, func(t *testing.T) {
			first, second := cluster(t)
			first.startService(dataPath)

			fromFirst := first.client("node-0")
			fromSecond := first.client("node-1")

			source := ""
			if dataPath == "Kernel" {
				source = `10\.78\.[0-9]+\.[2-9]:` // a jail, not a host
			}

			for _, replica := range []string{"web-0", "web-1"} {
				answered := "get http://web | grep -E 'v1 " + replica + " " + source + "'"
				first.eventually(fromFirst + answered)
				second.eventually(fromSecond + answered)
			}

			stop := second.observe(fromSecond, "http://web")
			first.service("[/bin/workload, serve, v2]", dataPath)
			first.run(applyService)

			second.observesOnly("v2")
			stop(0)
		})
	}
}

func TestCluster_logsNoToken(t *testing.T) {
	first, _ := cluster(t)

	first.prints("grep -e --token /var/log/messages", `\A.*--token TOKEN\z`)
}

// These faults last longer than the default node timeout.
func TestCluster_lostHeartbeatsFailNoRequest(t *testing.T) {
	first, second := cluster(t)
	first.startService("Relay")
	stop := first.observe(first.client("node-0"), "http://web")

	const replicas = operator + "keel get jails | awk '/^web-/ { print $1, $2, $3, $4, $5, $6 }'"
	before := first.run(replicas)

	t.Log("all nodes lose the control plane")
	first.run("pkill -STOP -P $(cat /var/run/keel_controlplane.pid)")
	first.run("timeout 30 pwait 1 || :; pkill -CONT -P $(cat /var/run/keel_controlplane.pid)")
	first.eventually(`test "$(` + replicas + `)" = '` + before + "'")

	t.Log("an agent stops")
	second.run("service keel_jail_agent stop")
	first.eventually(operator + "keel get nodes | grep node-1 | grep -v Alive")
	second.run("service keel_jail_agent start")
	first.eventually(operator + "keel get nodes | grep 'node-1 .*Alive'; keel diff -f web.yaml")

	stop(0)
}

// An older boot environment has an older store.
func TestCluster_olderStoreRemovesNoJail(t *testing.T) {
	first, second := cluster(t)

	whileStopped := func(script string) string {
		return "service keel_controlplane stop; cd /var/db; " + script + "; service keel_controlplane start"
	}

	first.run(whileStopped("cp -Rp keel-controlplane older"))
	first.eventually(bothAlive)
	first.client("node-1")

	first.run(whileStopped("mv keel-controlplane newer; mv older keel-controlplane"))
	first.eventually(operator + "keel get nodes | grep 'node-1 .*AwaitingApproval'")
	second.run("jls -j keel-client-node-1")

	first.run(whileStopped("rm -r keel-controlplane; mv newer keel-controlplane"))
	first.eventually(bothAlive)
}

func TestCluster_revertsABadVersion(t *testing.T) {
	first, _ := cluster(t)
	first.startService("Relay")
	client := first.client("node-0")

	first.service("[/bin/workload, crash, v2]", "Relay")
	stop := first.observe(client, "http://web")
	first.fails(applyService, "was rolled back")

	// apply fails as soon as the rollback is decided. Until the nodes hear of that, the bad replica
	// can restart and answer.
	first.eventually(operator + `keel get services web -o json | grep '"converged": true'`)

	first.observesOnly("v1")
	stop(1) // the request that the replica is answering when it exits
}

func TestCluster_movesAVolumeAndRecoversIt(t *testing.T) {
	// Copies of it stand in for storage that both hosts reach.
	const repository = "/var/backups/keel/rows"

	first, second := cluster(t)

	for _, node := range []host{first, second} {
		node.enableBackups()
	}

	first.run(operator + "keel apply -f secret.yaml")
	first.afterwards(operator + "keel volume rm store-0-rows --yes; keel delete secret backups")

	template := rowStore("[/bin/workload, rows, v1]", ", backup: {secret: backups, every: 1h}")
	first.write("store.yaml", []byte(`{apiVersion: keel/v1, kind: Service, metadata: {name: store},
		spec: {replicas: 1, port: 80, minReadySeconds: 0, template: {restartPolicy: Always, `+template+`}}}`))

	first.afterwards(operator + "keel delete service store --wait")
	first.run(operator + "keel cluster cordon node-1; keel apply -f store.yaml --wait; keel cluster uncordon node-1")
	observer := first.observeRows(first.client("node-0"), "http://store")

	t.Log("a move")
	first.eventually(operator + "keel get volumes | grep 'store-0-rows .*Z '")
	first.eventually("! pgrep -x restic")
	first.copyTo(second, repository)

	first.run(operator + "keel volume move store-0-rows node-1 --timeout 10m")
	observer.check()

	first.run("cp acknowledged captured\n" + operator + "keel volume backup store-0-rows")
	second.copyTo(first, repository)

	t.Log("the node is lost, while its jail runs on")
	second.run("service keel_jail_agent stop")
	first.eventually(operator + "keel cluster declare-lost node-1")
	first.eventually("! " + observer.client + " get http://store")
	observer.expectOnly("captured")

	first.prints(operator+"keel volume restore store-0-rows --yes", "jail store-0 is ready on node-0")
	observer.check()

	t.Log("it returns")
	second.run("service keel_jail_agent start")
	first.eventually(operator + "keel get nodes | grep 'node-1 .*Alive'")
	second.run("! jls -j keel-store-0; keel volume rm store-0-rows --yes")
	observer.check()
}

func TestCluster_ingress(t *testing.T) {
	first, second := cluster(t)
	first.startService("Relay")
	first.importNginx()

	certificate, key := selfSigned(t, "site.test")
	const document = `{apiVersion: keel/v1, kind: Ingress, metadata: {name: site}, spec: {
  host: site.test, node: node-0, backend: {service: web, port: 80}, tls: {certificate: %q, key: %q}}}`

	first.write("site.yaml", fmt.Appendf(nil, document, certificate, key))
	first.afterwards(operator + "keel delete ingress site")
	first.run(operator + "keel apply -f site.yaml --wait")

	// A node's connections to its own published ports take another path through pf than those from outside.
	for _, client := range []host{second, first} {
		client.run("echo " + first.address() + " site.test >>/etc/hosts")

		for _, replica := range []string{"web-0", "web-1"} {
			client.eventually("./workload get https://site.test | grep 'v1 " + replica + "'")
		}
	}
}

// The second host stands in for a device.
func TestCluster_ingressNeedsPermissionForAnAddress(t *testing.T) {
	first, second := cluster(t)
	first.importNginx()

	second.run("daemon -f -p device.pid ./workload serve device")
	second.afterwards("pkill -F device.pid")

	const document = `{apiVersion: keel/v1, kind: Ingress, metadata: {name: device}, spec: {
  host: device.test, node: node-0, protocol: HTTP, backend: {address: %s, port: 80}}}`

	const (
		publish = operator + "keel apply -f device.yaml --wait"
		restart = "; service keel_jail_agent restart; until keel get jails; do sleep 1; done"
	)

	first.write("device.yaml", fmt.Appendf(nil, document, second.address()))
	first.afterwards(operator + "keel delete ingress device")
	first.fails(publish, "add it to the agent's --allow-backend")

	first.afterwards("sysrc -x keel_jail_agent_allow_backend" + restart)
	first.run("sysrc keel_jail_agent_allow_backend=" + second.address() + ":80" + restart)
	first.eventually(publish)

	second.run("echo " + first.address() + " device.test >>/etc/hosts")
	second.eventually("./workload get http://device.test | grep ^device")
}

// importNginx makes the image for Ingresses.
func (h host) importNginx() {
	h.Helper()

	h.run(`keel image list | grep -q base/keel-ingress || keel image import base/keel-ingress base.txz
		cd /zroot/keel/base/keel-ingress
		test -x usr/local/sbin/nginx || { cp /etc/resolv.conf etc; pkg -c . install -y nginx; chroot . ldconfig -m /usr/local/lib; }`)
}

// selfSigned returns a certificate and its key in PEM.
func selfSigned(t *testing.T, name string) (certificate, key []byte) {
	t.Helper()

	must := func(der []byte, err error) []byte {
		if err != nil {
			t.Fatal(err)
		}

		return der
	}

	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(nil, err)

	now := time.Now()
	template := &x509.Certificate{DNSNames: []string{name}, NotBefore: now.AddDate(0, 0, -1), NotAfter: now.AddDate(1, 0, 0)}
	signed := must(x509.CreateCertificate(rand.Reader, template, template, private.Public(), private))

	certificate = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed})
	key = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(private))})

	return certificate, key
}

func TestCluster_mesh(t *testing.T) {
	first, second := cluster(t)

	const restart = "; service keel_controlplane restart"

	first.afterwards("sysrc keel_controlplane_network=routed" + restart)
	first.run("sysrc keel_controlplane_network=wireguard" + restart)
	second.eventually("netstat -rnW | grep '/24 .*wg-keel'")

	first.startService("Relay")
	client := first.client("node-1")

	reachesBoth := func() {
		for _, replica := range []string{"web-0", "web-1"} {
			second.eventually(client + "get http://web | grep 'v1 " + replica + "'")
		}
	}

	reachesBoth()

	t.Log("a closed port")
	second.afterwards("service pf reload")
	second.run(`(cat /etc/pf.conf; echo block proto udp to port 7621) | pfctl -f -; pfctl -k key -k "udp ` +
		first.address() + ":7621 -> " + second.address() + `:7621"; pfctl -k key -k "udp ` +
		first.address() + ":7621 <- " + second.address() + `:7621"`)
	first.eventually(operator + "keel get nodes node-0 | grep 'open UDP port 7621'")

	t.Log("a reboot while the control plane is away")
	first.run("service keel_controlplane stop")
	second.restart("shutdown -r now")
	reachesBoth()

	first.run("service keel_controlplane start")
	first.eventually(operator + "test $(keel get nodes | grep -c 'Alive.* -$') = 2")
}
