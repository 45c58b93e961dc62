package jails

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// number returns what a script prints.
func (h host) number(script string) float64 {
	h.Helper()

	n, err := strconv.ParseFloat(h.sh(script), 64)
	h.must(err)

	return n
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// BenchmarkFirstRequest measures the time from keel apply, and from podman run, to a page on a published
// port. Both have the image already, and take turns on one host. Both use crun.
func BenchmarkFirstRequest(b *testing.B) {
	const rounds = 11

	node := bootWithPodman(b)
	machine.NewSwitch(b, "192.0.2.254/24").Attach(b, node.Host, "192.0.2.1/24")

	parts.Need(b, "jails-root")
	node.install(parts.Dir("jails-root") + "/usr/bin/crun")

	library := must.Get(filepath.Glob(parts.Dir("jails-root") + "/usr/lib/*/libyajl.so.2"))[0]
	node.must(os.WriteFile(node.Root()+"/usr/lib/libyajl.so.2", must.Get(os.ReadFile(library)), 0o644))
	node.sh("sed -i s/runc/crun/ /etc/containers/containers.conf")

	node.sh(`podman import /images/busybox.tar.gz localhost/busybox:1
		podman save -o busybox.tar localhost/busybox:1
		keel image import localhost/busybox:1 busybox.tar`)

	untilServed := func(start string, port int) float64 {
		return node.number(fmt.Sprintf(`began=$(date +%%s%%N)
			%s >/dev/null
			until busybox wget -qO /dev/null http://192.0.2.1:%d/passwd 2>/dev/null; do :; done
			echo $(($(date +%%s%%N) - began))`, start, port)) / 1e6
	}

	const serve = "exec httpd -f -h /etc"

	var keel, podman []float64
	for i := range rounds {
		apply := node.declare(fmt.Sprint("web", i), serve, `image: "localhost/busybox:1"`, "resources: {}",
			fmt.Sprintf("ports: [{containerPort: 80, hostPort: %d}]", 8000+i))
		run := fmt.Sprintf("podman run -d -p %d:80 localhost/busybox:1 /bin/sh -c '%s'", 9000+i, serve)

		keel = append(keel, untilServed(apply, 8000+i))
		podman = append(podman, untilServed(run, 9000+i))
	}

	node.sh("test -d /run/keel-jails/jails/keel-web0/crun; test -n \"$(ls /run/crun)\"")

	b.ReportMetric(median(keel), "keel-ms")
	b.ReportMetric(median(podman), "podman-ms")
	b.ReportMetric(median(keel)/median(podman), "keel/podman")

	if median(keel) > median(podman) {
		b.Errorf("keel takes %.0f ms, and podman %.0f ms", median(keel), median(podman))
	}
}

// BenchmarkFullHost compares the agent's CPU time for applying the 200th jail with that for the first.
// Each is the least of several, which leaves out the creation of the bridge and the regular passes.
func BenchmarkFullHost(b *testing.B) {
	const limit = 1.5

	for _, kind := range []struct{ name, fields string }{
		{"plain", "args: []"},
		{"volume", "volumes: [{name: NAME, mountPath: /data}]"},
		{"port", "ports: [{containerPort: 80, hostPort: PORT}]"},
	} {
		b.Run(kind.name, func(b *testing.B) {
			if ratio := measureFullHost(b, kind.fields); ratio > limit {
				b.Errorf("the 200th jail takes %.1f times as long as the first", ratio)
			}
		})
	}
}

// measureFullHost applies jails with the given fields, in which NAME and PORT differ for each.
func measureFullHost(b *testing.B, fields string) (ratio float64) {
	const (
		jails  = 200
		sample = 20
	)

	node := boot(b)
	node.tutorial("Start the agent")
	node.sh("keel image import base/busybox /images/busybox.tar.gz")

	declare := func(i int) (apply string) {
		name := fmt.Sprint("j", i)
		replacer := strings.NewReplacer("NAME", name, "PORT", strconv.Itoa(8000+i))

		return node.declare(name, "exec sleep 1d", replacer.Replace(fields))
	}

	pid := node.sh("systemctl show --value -p MainPID keel-jail-agent")
	nanoseconds := "$(cat /proc/" + pid + `/task/*/schedstat | awk '{n += $1} END {printf "%.0f", n}')`

	millisecondsFrom := func(first int) float64 {
		var costs []float64
		for i := first; i < first+sample; i++ {
			script := fmt.Sprintf("before=%s; %s >/dev/null; echo $((%[1]s - before))", nanoseconds, declare(i))
			costs = append(costs, node.number(script)/1e6)
		}

		b.Logf("from jail %d: %.0f ms", first+1, costs)

		return slices.Min(costs)
	}

	first := millisecondsFrom(0)

	var files []string
	for i := sample; i < jails-1; i++ {
		files = append(files, strings.TrimPrefix(declare(i), "keel apply"))
	}

	for batch := range slices.Chunk(files, 40) {
		node.sh("keel apply" + strings.Join(batch, ""))
	}

	last := millisecondsFrom(jails - 1)

	b.ReportMetric(first, "first-cpu-ms")
	b.ReportMetric(last, "200th-cpu-ms")
	b.ReportMetric(last/first, "200th/first")

	return last / first
}
