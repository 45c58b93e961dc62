package jails

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/wait"
)

// timings are the settings that decide how long a scenario takes.
type timings struct {
	controlPlane string        // settings in keel.yaml
	service      object        // fields of each Service's spec
	deadAfter    time.Duration // after which a node has certainly been declared dead
}

func shortTimings() timings {
	return timings{
		controlPlane: "heartbeat-interval: 500ms, node-timeout: 3s, outage-timeout: 15s",
		service:      object{"minReadySeconds": 0, "progressDeadlineSeconds": 30},
		deadAfter:    5 * time.Second,
	}
}

func defaultTimings() timings { return timings{deadAfter: 26 * time.Second} }

type object = map[string]any

// An observed cluster has its control plane on a fourth host, and these services:
//
//   - web has three replicas behind the relay, and an Ingress on node-1.
//   - fast has three replicas on the kernel path.
//   - db has one replica on node-3, which stores rows in a volume.
type observed struct {
	*observer
	timings

	versions int // that have been used
}

func bootObserved(t testing.TB, timings timings, tags ...string) *observed {
	return startObserved(bootCluster(t, tags...), timings)
}

// bootObservedMesh is bootObserved for rented servers.
func bootObservedMesh(t testing.TB, timings timings) *observed {
	c := bootClusterOn(t, rentedNetwork(t))
	for _, node := range c.nodes {
		node.installWireGuard()
	}

	forbidPlaintext(t, c.network, "version-")
	timings.controlPlane = "network: wireguard, " + timings.controlPlane

	return startObserved(c, timings)
}

func startObserved(c cluster, timings timings) *observed {
	t := c.TB

	c.write("/etc/keel/keel.yaml", `controlplane: {advertise-addr: ["192.0.2.2:7620"], `+timings.controlPlane+"}")
	c.sh("systemctl enable --now keel-controlplane")
	c.join("192.0.2.2:7620")

	t.Cleanup(func() {
		if t.Failed() {
			out, _ := c.try(asOperator + "keel get services; keel get events | tail -40")
			t.Log(out)
		}
	})

	o := &observed{observer: &observer{cluster: c}, timings: timings}

	db := o.service("db", 1, "root /data; dav_methods PUT; autoindex on; autoindex_format json;")
	templateOf(db)["volumes"] = []object{{"name": "data", "mountPath": "/data", "size": "1G"}}

	o.operate("keel cluster cordon node-1 node-2; " + o.applying(db))
	o.eventually(asOperator + "keel get jails db-0 | grep node-3")
	o.operate("keel cluster uncordon node-1 node-2; " + o.applying(o.site("web")) + "; " + o.applying(o.site("fast")))

	for node := range c.nodes {
		apply := c.declare(fmt.Sprint("client", node+1), "exec "+clientCommand, `image: "`+registry+`/library/busybox:1"`,
			"resources: {cpu: 0.5, memory: 64M}")
		o.operate(fmt.Sprintf("%s --node node-%d", apply, node+1))
	}

	o.operate(createCertificate + "ed25519\n" + c.commands(ingressGuide, "Use your own certificate"))
	o.operate("keel apply --wait -f db.json -f web.json -f fast.json")
	o.observer = c.observe()

	return o
}

func (o *observed) operate(script string) string {
	o.Helper()

	return o.sh(asOperator + script)
}

// service returns one whose replicas run nginx with the directives of a server.
func (o *observed) service(name string, replicas int, server string) object {
	spec := object{"replicas": replicas, "port": 80, "updateStrategy": "RollingUpdate", "template": object{
		"image":         registry + "/library/nginx:1.27",
		"files":         nginxConfig(server),
		"resources":     object{"cpu": "0.25", "memory": "64M"},
		"restartPolicy": "Always",
	}}
	for key, value := range o.timings.service {
		spec[key] = value
	}

	return object{"apiVersion": "keel/v1", "kind": "Service", "metadata": object{"name": name}, "spec": spec}
}

func nginxConfig(server string) []object {
	content := "user root; events {} http { access_log off; large_client_header_buffers 4 32k; server { " + server + " } }"

	return []object{{"path": "/etc/nginx/nginx.conf", "content": content}}
}

func specOf(service object) object     { return service["spec"].(object) }
func templateOf(service object) object { return specOf(service)["template"].(object) }

// site returns a new version of web or fast.
func (o *observed) site(name string) object {
	o.versions++

	site := o.service(name, 3, fmt.Sprintf(`return 200 "version-%d $hostname $remote_addr";`, o.versions))
	if name == "fast" {
		specOf(site)["dataPath"] = "Kernel"
	}

	return site
}

// applying writes a document, and returns the command that applies it.
func (o *observed) applying(document object) string {
	data, err := json.Marshal(document)
	o.must(err)

	file := document["metadata"].(object)["name"].(string) + ".json"
	o.write("/root/"+file, string(data))

	return "keel apply -f " + file
}

// pause lets a fault last.
func (o *observed) pause(duration time.Duration) { o.must(wait.Sleep(o.Context(), duration)) }

// settle waits until the cluster has nothing left to do.
func (o *observed) settle() {
	o.Helper()
	o.eventually(asOperator + `keel get nodes -o json >nodes; test $(grep -c '"Alive"' nodes) = 3; test $(grep -c '"leaving": null' nodes) = 3
		test $(keel get services -o json | grep -c '"converged": false') = 0`)
}

// processes returns the PIDs of a service's replicas on each node. It finds them by their host names.
func (o *observed) processes(service string) (byNode [3][]string) {
	for i, node := range o.nodes {
		byNode[i] = strings.Fields(node.sh(`for pid in $(pgrep -f '^nginx: master'); do
			case $(nsenter -t $pid -u cat /proc/sys/kernel/hostname 2>&1) in ` + service + `-*) echo $pid ;; esac; done`))
	}

	return byNode
}

// drop discards the packets that arrive at a host and match an nftables expression, until heal is called.
func drop(h host, match string) (heal func()) {
	h.sh(`nft 'add table inet fault; add chain inet fault in { type filter hook prerouting priority raw; }
		add rule inet fault in ` + match + ` drop'`)

	return func() { h.sh("nft 'add table inet fault; delete table inet fault'") }
}

// jailTrafficFrom matches what the jails of a node send.
func (o *observed) jailTrafficFrom(node int) string {
	return "ip saddr " + o.operate(fmt.Sprintf("keel get nodes node-%d | awk 'END { print $3 }'", node+1))
}
