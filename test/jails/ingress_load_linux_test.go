package jails

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// memoryOfNginx prints the memory of the worker, and that of its sockets, which only cgroup v2 charges to the jail.
const memoryOfNginx = `worker=$(pgrep -u nobody -f '^nginx: worker')
	nsenter -t $worker -n ss -tmH | grep -o '[(,][rw][0-9]\+' | tr -d '(,rw' |
		awk -v rss=$(ps -o rss= $worker) '{sum += $1} END {printf "%d MiB, and %d MiB in sockets", rss / 1024, sum / 1048576}'`

// TestIngress_underAttack loads one site from one address, while a visitor of another site keeps a WebSocket open.
func TestIngress_underAttack(t *testing.T) {
	t.Parallel()

	p := bootProxyPair(t)

	socket := p.dial(throughIngress, "http/1.1")
	_, _ = io.WriteString(socket, "GET / HTTP/1.1\r\nHost: admin.test\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
	echoes := bufio.NewReader(socket)

	survives := func(attack string) {
		t.Helper()

		p.must(socket.SetDeadline(time.Now().Add(await.Timeout())))
		_, _ = io.WriteString(socket, attack+"\n")

		for line := ""; line != attack+"\n"; {
			var err error
			if line, err = echoes.ReadString('\n'); err != nil {
				t.Fatalf("%s cut the WebSocket: %v", attack, err)
			}
		}

		if got := p.overHTTP2(throughIngress, exchange{line: "PUT /", headers: []string{"Host: admin.test"}, body: 1 << 20}); got["status"] != "200" {
			t.Errorf("during %s, the other site answered %v", attack, got)
		}

		t.Logf("%s: nginx uses %s", attack, p.sh(memoryOfNginx))
	}

	survives("nothing")
	p.uploadsInParallel(func() { survives("parallel uploads") })

	for _, attack := range []struct {
		name string
		open func() []net.Conn
	}{
		{"slow downloads", p.downloadSlowly},
		{"the header bomb", func() []net.Conn { return p.stallStreams("/", "", 32_000) }},
		{"large headers", func() []net.Conn { return p.stallStreams("/download?size=9000000", strings.Repeat("b", 3000), 18) }},
		{"large headers that ask for an upgrade", func() []net.Conn {
			upgrade := [][2]string{{"connection", "upgrade"}, {"upgrade", "websocket"}}

			return p.stallStreams("/download?size=9000000", strings.Repeat("b", 3000), 18, upgrade...)
		}},
	} {
		conns := attack.open()
		survives(attack.name)

		for _, conn := range conns {
			_ = conn.Close()
		}
	}

	p.prints("keel status", "no problems")

	p.sh("kill -9 $(pgrep -u nobody -f '^nginx: worker')")
	p.eventually("keel status 2>&1 | grep 'a worker of nginx was killed by signal 9'")
}

// uploadsInParallel sends 768 MiB to a backend that reads nothing until during has returned. All uploads must succeed.
func (p proxyPair) uploadsInParallel(during func()) {
	const uploads, size = 384, 2 << 20

	var clients sync.WaitGroup
	var sent atomic.Int64

	transport := p.http2(throughIngress)

	for range uploads {
		clients.Go(func() {
			body := io.MultiReader(io.LimitReader(zeros{}, 60<<10), counter{&sent}, io.LimitReader(zeros{}, size))
			req, _ := http.NewRequestWithContext(p.Context(), http.MethodPut, "https://shop.test/stall", body)

			res, err := transport.RoundTrip(req)
			if err != nil {
				p.Error(err)
				return
			}

			if _ = res.Body.Close(); res.StatusCode != http.StatusOK {
				p.Error("an upload got ", res.Status)
			}
		})
	}

	defer clients.Wait()
	defer close(p.proceed)

	await.Until(p, "all uploads have begun", func() bool { return sent.Load() == uploads })
	p.awaitRest()
	during()
}

// A counter is an empty reader that counts how often it is read.
type counter struct{ *atomic.Int64 }

func (c counter) Read([]byte) (int, error) {
	c.Add(1)

	return 0, io.EOF
}

// awaitRest waits until nginx has filled its buffers, and so uses no more CPU time.
func (p proxyPair) awaitRest() {
	p.eventually(`used() { cut -d' ' -f14,15 /proc/$(pgrep -u nobody -f '^nginx: worker')/stat; }; before=$(used); sleep 0.5; test "$before" = "$(used)"`)
}

// downloadSlowly begins many large downloads, and reads none of them.
func (p proxyPair) downloadSlowly() (conns []net.Conn) {
	for range 1200 {
		conn := p.dial(throughIngress, "http/1.1")
		_, _ = io.WriteString(conn, "GET /download?size=100000000 HTTP/1.1\r\nHost: shop.test\r\n\r\n")
		conns = append(conns, conn.NetConn())
	}

	p.awaitRest()

	return conns
}

// stallStreams sends the requests of CVE-2026-49975. Each repeats a header at the cost of one byte, and a window of
// zero keeps the server from finishing the response.
func (p proxyPair) stallStreams(path, value string, repeats int, others ...[2]string) (conns []net.Conn) {
	const connections, streams, frameSize = 30, 128, 16 << 10

	var frames, block bytes.Buffer

	framer := http2.NewFramer(&frames, nil)
	encoder := hpack.NewEncoder(&block)
	request := [][2]string{{":method", "GET"}, {":scheme", "https"}, {":authority", "shop.test"}, {":path", path}}

	p.must(framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize}))

	for stream := uint32(1); stream < 2*streams; stream += 2 {
		for _, field := range slices.Concat(request, others, [][2]string{{"a", value}, {"a", value}}) {
			p.must(encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]}))
		}

		index := block.Bytes()[block.Len()-1:] // of the last header in the dynamic table
		block.Write(bytes.Repeat(index, repeats))

		first := block.Next(frameSize)
		p.must(framer.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: first, EndStream: true, EndHeaders: block.Len() == 0}))

		for block.Len() > 0 {
			next := block.Next(frameSize)
			p.must(framer.WriteContinuation(stream, block.Len() == 0, next))
		}
	}

	for range connections {
		conn := p.dial(throughIngress, "h2")
		conns = append(conns, conn.NetConn())

		_, _ = fmt.Fprint(conn, http2.ClientPreface, frames.String()) // nginx may hang up
	}

	p.awaitRest()

	return conns
}

// TestGuest_ingressSurvivesStalledDownloads needs the guest, because only cgroup v2 charges a jail for its sockets.
func TestGuest_ingressSurvivesStalledDownloads(t *testing.T) {
	t.Parallel()
	parts.Need(t, "root", "guest-root", "jails-root")

	dir := parts.Keel(t)

	root := must.Get(must.Get(images["nginx"].layer()).Uncompressed())
	must.NoError(t, os.WriteFile(dir+"/nginx.tar", must.Get(io.ReadAll(root)), 0o600))
	must.NoError(t, root.Close())

	machine.RunGuest(t, dir, `
export GOGC=400
busybox ifconfig lo up
keel jail-agent --log-level warn --min-ready 0s --ingress-image base/nginx --ingress-memory 64M &
until test -S /run/keel/jail-agent.sock; do sleep 1; done
keel image import base/nginx nginx.tar
echo 'daemon off; user nobody nogroup; pid /tmp/pid; events {} http { access_log off; sendfile on; server { listen 80 sndbuf=32k; root /tmp; } }' >web.conf
keel apply --wait -f - <<END
{apiVersion: keel/v1, kind: Jail, metadata: {name: web}, spec: {image: base/nginx, restartPolicy: Always,
  command: [/bin/sh, -c, 'dd of=/tmp/large bs=1M seek=999 count=0; exec /usr/sbin/nginx -c /web.conf'],
  files: [{path: /web.conf, content: "$(cat web.conf)"}]}}
---
{apiVersion: keel/v1, kind: Ingress, metadata: {name: web}, spec: {host: a.test, protocol: HTTP, backend: {service: web, port: 80}}}
END

# The clients read for a while, so that nginx's buffers grow, and then stall. The peers' own buffers stay small.
cgroup=/sys/fs/cgroup/keel-jails/keel-ingress
perl -MIO::Socket::INET -e 'for (1 .. 250) {
		push @all, $client = IO::Socket::INET->new("10.77.0.1:80") || die $!;
		$client->sockopt(SO_RCVBUF, 32768);
		$client->blocking(0);
		syswrite $client, "GET /large HTTP/1.1\r\nHost: a.test\r\n\r\n";
		for (1 .. 20) {
			sysread $client, $data, 1e5;
			select undef, undef, undef, 0.005;
		}
	}
	system "grep -w -e sock -e anon '$cgroup'/memory.stat"'
grep -x 'oom_kill 0' $cgroup/memory.events
test "$(cat $cgroup/memory.peak)" -gt $((64 << 20))
`)
}
