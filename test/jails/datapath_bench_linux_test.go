package jails

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
)

const haproxyConfig = `defaults
  mode tcp
  timeout connect 1s
  timeout client 1m
  timeout server 1m
  option splice-response
listen web
  bind %s
  server replica %s
`

// BenchmarkDataPath compares the ways from a jail on node-1 to a replica on node-2. Both are in one
// application. It alternates between them, and reports medians.
func BenchmarkDataPath(b *testing.B) {
	o, addresses := startDataPaths(bootCluster(b), "routed")

	if address := o.startHAProxy(addresses["direct"]); address != "" {
		addresses["haproxy"] = address
	}

	o.compare(b, addresses, "connections", "-c 32 -H 'Connection: close' http://%s/small")
	o.compare(b, addresses, "throughput", "-c 4 http://%s/large")
}

// BenchmarkMesh compares a Service on the kernel path with the bare tunnel, from one host to nginx on the other.
func BenchmarkMesh(b *testing.B) {
	c := bootClusterOn(b, rentedNetwork(b))
	for _, node := range c.nodes {
		node.installWireGuard()
	}

	o, addresses := startDataPaths(c, "wireguard")

	c.nodes[1].write("/root/nginx.conf", "events {} http { access_log off; server { root /tmp; sendfile on; } }")
	c.nodes[1].sh("head -c 16777216 /dev/zero >/tmp/large; systemd-run nginx -c /root/nginx.conf -g 'daemon off;'")

	tunnel := o.operate("keel get nodes node-2 | awk 'END { print $3 }' | sed 's|0/24|1|'")
	c.nodes[0].eventually("curl -fI " + tunnel + "/large")

	o.compare(b, map[string]string{"kernel": addresses["kernel"], "tunnel": tunnel}, "throughput", "-c 4 http://%s/large")
}

// startDataPaths returns the address of each way to the replica.
func startDataPaths(c cluster, network string) (*observed, map[string]string) {
	const server = "root /tmp; sendfile on; location = /small { return 200 ok; }"

	c.write("/etc/keel/keel.yaml", `controlplane: {advertise-addr: ["192.0.2.2:7620"], network: `+network+"}")
	c.sh("systemctl start keel-controlplane")
	c.join("192.0.2.2:7620")

	o := &observed{observer: &observer{cluster: c}, timings: shortTimings()}
	o.operate("keel cluster cordon node-1 node-3")

	addresses := map[string]string{}

	for _, path := range []string{"Kernel", "Relay"} {
		name := strings.ToLower(path)
		service := o.service(name, 1, server)
		specOf(service)["dataPath"] = path
		templateOf(service)["network"] = object{"domain": "shop"}
		templateOf(service)["resources"] = object{"cpu": "2", "memory": "256M"}
		templateOf(service)["command"] = shell("head -c 16777216 /dev/zero >/tmp/large; exec nginx -g 'daemon off;'")
		o.operate(o.applying(service) + " --wait")

		columns := strings.Fields(o.operate("keel get services " + name + " -o wide | tail -1"))
		addresses[name] = columns[3]
		addresses["direct"] = columns[4]
	}

	client := c.declare("client", "exec "+clientCommand, `image: "`+registry+`/library/busybox:1"`, "network: {domain: shop}")
	o.operate("keel cluster uncordon node-1; " + client + " --node node-1 --wait")

	return o, addresses
}

// startHAProxy returns its address on node-1, or "" if it is not installed.
func (o *observed) startHAProxy(replica string) (address string) {
	if _, err := exec.LookPath("haproxy"); err != nil {
		o.Log("install haproxy to compare with it")
		return ""
	}

	node := o.nodes[0]
	address = node.sh("keel exec client -- ip route </dev/null | awk '/^default/{print $3}'") + ":8080"

	config := o.TempDir() + "/haproxy.cfg"
	o.must(os.WriteFile(config, fmt.Appendf(nil, haproxyConfig, address, replica), 0o600))

	process, err := machine.Start(exec.Command("nsenter", "-t", strconv.Itoa(node.PID), "-n", "haproxy", "-db", "-f", config))
	o.must(err)
	o.Cleanup(process.Kill)
	node.eventually("curl -f http://" + address + "/small")

	return address
}

// compare reports the rate of the kernel path as a multiple of each other one. load has the arguments of wrk.
func (o *observed) compare(b *testing.B, addresses map[string]string, measure, load string) {
	const (
		rounds = 7
		wrk    = "wrk -t 1 -d 2s "
		inJail = "nsenter -n -t $(pgrep -xf '" + clientCommand + "') "
	)

	names := slices.Sorted(maps.Keys(addresses))
	rates := map[string][]float64{}

	for range rounds {
		for _, name := range names {
			script := wrk + fmt.Sprintf(load, addresses[name])
			if name != "tunnel" {
				script = inJail + script
			}

			out := o.nodes[0].sh(script)
			if strings.Contains(out, "Non-2xx") {
				b.Error(out)
			}

			// A slow path completes too few large requests to count those.
			transfer := regexp.MustCompile(`Transfer/sec: +([\d.]+)(\w+)`).FindStringSubmatch(out)
			rate, err := strconv.ParseFloat(regexp.MustCompile(`Requests/sec: +(\S+)`).FindStringSubmatch(out)[1], 64)

			if measure == "throughput" {
				rate, err = strconv.ParseFloat(transfer[1], 64)
				rate *= map[string]float64{"MB": 1, "GB": 1024}[transfer[2]] / 16
			}
			o.must(err)

			rates[name] = append(rates[name], rate)
		}
	}

	median := func(name string) float64 { return slices.Sorted(slices.Values(rates[name]))[rounds/2] }

	for _, name := range names {
		b.Logf("%s: %-8s %.1f requests/s", measure, name, median(name))

		if name != "kernel" {
			b.ReportMetric(median("kernel")/median(name), measure+"-kernel/"+name)
		}
	}
}
