package jails

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestDataPath(t *testing.T) {
	t.Parallel()

	o := bootObserved(t, shortTimings())
	for _, step := range []func(){
		o.portsOfTheHost, o.addressOfTheClient, o.streams, o.limitsOfAnIngress, o.lostReplica, o.newKey,
	} {
		began := time.Now()
		step()
		t.Logf("a step took %.0f s", time.Since(began).Seconds())
	}
}

// portsOfTheHost has programs of the host listen on all addresses, before and after the service exists.
func (o *observed) portsOfTheHost() {
	const listen = `systemd-run -u sshd socat TCP-LISTEN:22,fork,reuseaddr 'EXEC:echo host'
		systemd-run -u named socat UDP-RECVFROM:53,fork 'EXEC:echo host'`

	node := o.nodes[1]
	node.sh(listen)

	git := o.service("git", 1, `listen 22; return 200 "service";`)
	specOf(git)["port"] = 22
	o.operate(o.applying(git) + " --wait")

	node.sh("systemctl restart sshd named")
	node.eventually("socat -u TCP:192.0.2.12:22 - | grep host; systemctl is-active named")
	node.prints("keel exec client2 -- wget -qO- http://git:22", "^service$")
	node.fails("keel exec client2 -- nc -w 2 web 22 </dev/null", "refused")
	node.prints("curl -s $(keel exec client2 -- nslookup git.svc.keel </dev/null | awk '/^Address: /{print $2}'):22", "^service$")

	o.operate("keel delete service git")
	o.expectNoFailure("while the host uses the ports")
}

func (o *observed) addressOfTheClient() {
	const fetch = `keel exec client2 -- sh -c 'for i in $(seq 30); do wget -qO- http://fast; echo; done' </dev/null`

	node := o.nodes[1]
	own := node.sh("keel get jails | awk '/^client2/{print $5}'")
	node.prints(fetch+" | cut -d' ' -f2,3 | sort -u | xargs", fmt.Sprintf("^fast-0 %s fast-1 %[1]s fast-2 %[1]s$", own))

	// A replica reaches itself, and a neighbour its replica without br_netfilter too.
	o.prints(asOperator+"keel exec fast-0 -- sh -c 'for i in $(seq 9); do wget -qO- http://fast; echo; done' | grep -c version", "^9$")

	o.flowsOfARemovedReplica()

	node.sh("echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables")
	node.prints(fetch+" | grep -c "+own, "^30$")
	o.awaitStreaks(time.Minute, nobody)
	o.takeFailures()
}

func (o *observed) flowsOfARemovedReplica() {
	node := o.nodes[0]
	removed := o.operate("keel get jails fast-2 | awk '/^fast/{print $6}'")
	flows := "grep 'src=" + removed + " .*sport=80 ' /proc/net/nf_conntrack | grep -c dst=10.79"

	node.sh(flows)
	o.operate(`sed 's/"replicas":3/"replicas":2/' fast.json | keel apply --wait -f -`)
	node.eventually("! " + flows)
	o.operate("keel apply --wait -f fast.json")
	o.expectNoFailure("while a service is scaled")
}

// eventsScript sends the name of its replica at once. It then sends a line each second for /ticks,
// and nothing for any other path.
const eventsScript = `read -r request || exit
while read -r line && [ ${#line} -gt 1 ]; do :; done
case $request in *slow*) sleep 9 ;; esac
printf 'HTTP/1.0 200 OK\r\nContent-Type: text/event-stream\r\n\r\n%s\n' "$(hostname)"
while sleep 1; do case $request in *ticks*) echo tick || exit ;; esac; done`

func (o *observed) eventService(name string, replicas int) object {
	service := o.service(name, replicas, "")
	template := templateOf(service)
	template["image"] = registry + "/library/busybox:1"
	template["user"] = "0"
	template["command"] = []string{"/bin/nc", "-ll", "-p", "80", "-e", "/bin/sh", "/events"}
	template["files"] = []object{{"path": "/events", "content": eventsScript}}
	template["stopGracePeriod"] = "1s"

	return service
}

// editIngress applies the Ingress again, with more fields in its spec.
func (o *observed) editIngress(fields string) {
	script := o.commands(ingressGuide, "Use your own certificate")
	o.operate(strings.Replace(script, "spec:\n", "spec:\n"+fields+"\n", 1))
}

const eventsPath = "  paths: [{prefix: /events, backend: {service: events, port: 80}}]"

// openStream returns a response whose first line has arrived.
func (o *observed) openStream(through *http.Transport, url string) *bufio.Reader {
	o.Helper()

	ctx, cancel := context.WithTimeout(o.Context(), 2*time.Minute)
	o.Cleanup(cancel)

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	o.must(err)

	res, err := through.RoundTrip(req) // the context closes it
	o.must(err)

	lines := bufio.NewReader(res.Body)
	if first, err := lines.ReadString('\n'); !strings.HasPrefix(first, "events") {
		o.Fatalf("%s starts with %q, %v", url, first, err)
	}

	return lines
}

// streams checks that connections outlast a change of the endpoints, and an outage of their agent.
func (o *observed) streams() {
	o.operate("keel cluster cordon node-1 node-3; " + o.applying(o.eventService("events", 1)) + " --wait")
	o.operate("keel cluster uncordon node-1 node-3")
	o.editIngress(eventsPath)

	streams := []*bufio.Reader{
		o.openStream(o.fromOutside(), "https://shop.example.net/events/ticks"),
		o.openStream(o.fromJail(0), "http://events.svc.keel./ticks"),
	}

	reloads := o.nodes[0].sh(countReloads)
	o.operate(o.applying(o.eventService("events", 2)) + " --wait")
	o.operate(o.applying(o.eventService("events", 1)) + " --wait")
	o.nodes[0].prints(countReloads, "^"+reloads+"$")

	o.operate("keel cluster cordon node-1 node-3")
	heal := stopAgent(o, 1)
	ended := make(chan error, len(streams))

	for _, stream := range streams {
		go func() {
			_, err := io.Copy(io.Discard, stream)
			ended <- err
		}()
	}

	select {
	case err := <-ended:
		o.Errorf("a stream has ended: %v", err)
	case <-time.After(o.deadAfter + recoveryTime):
	}

	heal()
	o.operate("keel cluster uncordon node-1 node-3")
	o.settle()
	o.expectNoFailure("while the endpoints change")
}

func (o *observed) limitsOfAnIngress() {
	const status = visit + "-k -o /dev/null -w '%{http_code}' "

	o.prints(status+"--http1.1 -H \"Cookie: $(printf %09000d 0)\" https://shop.example.net", "^200$")
	o.prints(status+"--http2 -H \"Cookie: $(printf %020000d 0)\" https://shop.example.net", "^200$")

	o.editIngress(eventsPath + "\n  maxBodySize: 1M\n  readTimeoutSeconds: 2\n  writeTimeoutSeconds: 30")
	o.prints("head -c 2000000 /dev/zero >body; "+status+"--data-binary @body https://shop.example.net", "^413$")
	o.prints(status+"https://shop.example.net/events/slow", "^504$")
	o.editIngress(eventsPath)
}

// lostReplica partitions a node while clients wait for it to say something.
func (o *observed) lostReplica() {
	streams := map[string]*bufio.Reader{
		"the Ingress": o.openStream(o.fromOutside(), "https://shop.example.net/events/quiet"),
		"the relay":   o.openStream(o.fromJail(0), "http://events.svc.keel./quiet"),
	}

	cut := func() {
		o.network.Cut(o.TB, o.nodes[1].Host)
		began := time.Now()

		for name, stream := range streams {
			_, _ = io.Copy(io.Discard, stream) // how it ends does not matter

			o.Logf("the connection through %s has ended after %s", name, time.Since(began))

			if time.Since(began) > recoveryTime {
				o.Errorf("want at most %s", recoveryTime)
			}
		}
	}

	o.disrupt(o.dependsOn(1), cut, func() { o.network.Heal(o.TB, o.nodes[1].Host) })
}

// newKey revokes the node of the database, and follows the guide.
func (o *observed) newKey() {
	node := o.nodes[2]

	o.operate("keel cluster revoke node-3")
	o.nodes[0].eventually("! ip route | grep 'via 192.0.2.13'")
	o.fails(asOperator+"keel cluster remove-node node-3 --yes", "has the volumes db-0-data.*token --node node-3")

	token := o.operate(o.commands(clusterGuide, "Give a node a new key"))
	node.sh("TOKEN=" + token + "\n" + node.commands(clusterGuide, "Join with the new key"))

	o.settle()
	o.awaitStreaks(time.Minute, nobody)
	o.checkRows()
}
