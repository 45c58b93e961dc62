package jails

import (
	"fmt"
	"testing"
)

// BenchmarkComposeUp measures up -d for three services in a chain, until the last serves its page. Docker and
// Keel take turns, and have the image already.
func BenchmarkComposeUp(b *testing.B) {
	const rounds = 15

	hosts := bootHostPair(b)
	steps := []string{"first", "unchanged", "changed"}

	measure := func(h host, address string, milliseconds map[string][]float64) {
		p := h.newProject("bench", "")
		p.edit("db: {SITE, volumes: [data:/data], environment: {PASSWORD: hunter2}}",
			"app: {SITE, depends_on: [db]}",
			"web: {SITE, depends_on: [app], ports: ['8080:80'], environment: [MODE]}")
		p.sh(p.prelude + "compose pull; compose down --volumes")

		for _, step := range steps {
			took := p.number(p.prelude + fmt.Sprintf(`export MODE=%t; began=$(date +%%s%%N)
				compose up -d >log 2>&1
				until busybox wget -qO- %s:8080 2>/dev/null | grep -q config=$MODE; do :; done
				echo $(($(date +%%s%%N) - began))`, step == "changed", address))

			milliseconds[step] = append(milliseconds[step], took/1e6)
		}
	}

	keel := map[string][]float64{}
	docker := map[string][]float64{}

	for range rounds {
		measure(hosts.keel, keelAddress, keel)
		measure(hosts.docker, dockerAddress, docker)
	}

	for _, step := range steps {
		b.ReportMetric(median(keel[step]), step+"-keel-ms")
		b.ReportMetric(median(docker[step]), step+"-docker-ms")
		b.ReportMetric(median(keel[step])/median(docker[step]), step+"-keel/docker")

		b.Logf("%s: Keel %.0f ms, Docker %.0f ms", step, keel[step], docker[step])
	}
}

// BenchmarkIdleMemory measures by how much the PSS of all processes of a host grows for each further service that only
// sleeps. That includes the daemons.
func BenchmarkIdleMemory(b *testing.B) {
	const further = 30

	hosts := bootHostPair(b)

	measure := func(h host) float64 {
		p := h.newProject("idle", "")

		totalWith := func(replicas int) float64 {
			p.edit(fmt.Sprintf("idle: {SITE, entrypoint: [sleep, 1d], scale: %d}", replicas))

			return p.number(p.prelude + `compose up -d --wait >log 2>&1
				cat /proc/[0-9]*/smaps_rollup 2>/dev/null | awk '/^Pss:/ { sum += $2 } END { print sum / 1024 }'`)
		}

		before := totalWith(2)
		defer p.sh(p.prelude + "compose down --timeout 0")

		return (totalWith(2+further) - before) / further
	}

	keel := measure(hosts.keel)

	b.ReportMetric(keel, "keel-MiB")
	b.ReportMetric(keel/measure(hosts.docker), "keel/docker")
}
