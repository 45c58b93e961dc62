//go:build freebsd_vm

package freebsd

import "testing"

// The driver's TestHost_paths tries all paths. This is about the agent.
func TestIsolation_needsTheAnchor(t *testing.T) {
	h := hosts(t, 1)[0]

	const (
		server = "image: base/system, command: [/bin/workload, serve, v1], "
		visit  = "jexec keel-blog /bin/workload get http://10.77.0.200"
	)

	h.jail("shop", server+"network: {domain: shop, address: 10.77.0.200/22}")
	h.jail("blog", server+"network: {domain: blog}")
	h.run("keel apply -f shop.yaml --wait")

	h.afterwards("service pf reload")
	h.run("grep -v '^anchor.*keel' /etc/pf.conf | pfctl -f -")
	h.fails("keel apply -f blog.yaml", `add to /etc/pf.conf.*anchor "keel-ingress"`)
	h.fails("pgrep -j keel-blog workload", "")
	h.eventually("keel get jails shop | grep 'bypasses the anchor'")

	h.run("service pf reload; keel apply -f blog.yaml --wait")
	h.fails(visit, "refused|deadline")

	h.run("pfctl -a keel-ingress -F rules")
	h.eventually("pfctl -a keel-ingress -s rules | grep block")
	h.fails(visit, "refused|deadline")

	h.jail("shop", server+"network: {domain: shop, address: 10.77.0.200/22, allowFrom: [blog]}")
	h.prints("keel apply -f shop.yaml --wait; "+visit, "v1 shop")
}

func TestJail_asksTheServersBehindTheLocalResolver(t *testing.T) {
	h := hosts(t, 1)[0]
	h.prints("grep ^nameserver /etc/resolv.conf", `\Anameserver 127.0.0.1\z`)

	forwarder := h.run("awk '/forward-addr/ { print $2; exit }' /var/unbound/forward.conf")

	h.jail("client", `image: base/system, command: [/bin/sleep, "10000"]`)
	h.run("keel apply -f client.yaml --wait")
	h.prints("jexec keel-client cat /etc/resolv.conf", "nameserver "+forwarder)
}
