package jails

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/released"
)

// BenchmarkAgent compares a start with a bare crun run, and measures an idle agent.
//
// The aim is at most twice the time of crun.
func BenchmarkAgent(b *testing.B) {
	node := boot(b)
	node.tutorial("Start the agent")
	node.sh("keel image import base/busybox /images/busybox.tar.gz")
	number := func(script string) float64 {
		n, err := strconv.ParseFloat(node.sh(script), 64)
		node.must(err)
		return n
	}
	millis := func(script string) float64 {
		return number("start=$(date +%s%N); "+script+" >/dev/null 2>&1; echo $(($(date +%s%N) - start))") / 1e6
	}
	jails := 0
	apply := func() float64 { jails++; return millis(node.declare(fmt.Sprint("j", jails), "exec sleep 1d")) }
	apply()
	// The peer gets the same root and configuration, with a network namespace of its own.
	node.sh(`sed -e 's#/keel-jails/keel-j1/main#/bare#' -e 's#,"path":"[^"]*netns"##' /run/keel-jails/jails/keel-j1/config.json >config.json`)
	var keel, crun []float64
	for jails < 10 {
		keel, crun = append(keel, apply()), append(crun, millis("crun run -d bare"))
		node.sh("crun delete -f bare")
	}
	slices.Sort(keel)
	slices.Sort(crun)
	b.ReportMetric(keel[4], "apply-ms")
	b.ReportMetric(crun[4], "crun-ms")
	b.ReportMetric(keel[4]/crun[4], "apply/crun")

	proc := "/proc/" + node.sh("systemctl show --value -p MainPID keel-jail-agent")
	for _, n := range []int{10, 200} {
		for jails < n {
			apply()
		}
		node.eventually("! keel get | grep -q false")
		// A child that was waited for adds to the page faults in field 11.
		cpu, children := "cat "+proc+"/task/*/schedstat | awk '{n += $1} END {print n / 1e6}'", "cut -d' ' -f11 "+proc+"/stat"
		const passes = 4
		before, faults := number(cpu), number(children)
		<-time.After(passes * 5 * time.Second)
		b.ReportMetric((number(cpu)-before)/passes, fmt.Sprintf("cpu-ms/pass-of-%d", n))
		b.ReportMetric(number(children)-faults, fmt.Sprintf("child-faults-with-%d", n))
	}
	b.ReportMetric(number("awk '/RssAnon/ {print $2 / 1024}' "+proc+"/status"), "anon-MiB")
	b.ReportMetric(number("awk '/VmRSS/ {print $2 / 1024}' "+proc+"/status"), "rss-MiB")
}

// BenchmarkAgentMemory compares the memory of an idle agent with 100 jails with that of the newest released commit.
//
// The aim is at most 1.1 times the anonymous memory.
func BenchmarkAgentMemory(b *testing.B) {
	commits := released.All(b)
	previous := commits[len(commits)-1].Binary(b)

	beforeAnon, beforeRSS := measureAgentMemory(b, previous)
	anon, rss := measureAgentMemory(b, nil)

	b.ReportMetric(anon, "anon-MiB")
	b.ReportMetric(anon/beforeAnon, "anon/released")
	b.ReportMetric(rss, "rss-MiB")
	b.ReportMetric(rss/beforeRSS, "rss/released")
}

// measureAgentMemory returns medians in MiB. If binary is not nil, it replaces the installed one.
func measureAgentMemory(b *testing.B, binary []byte) (anon, rss float64) {
	const (
		jails   = 100
		batch   = 20
		samples = 31 // one each second, which spans several passes and garbage collections
	)

	node := boot(b)
	defer node.Off()

	if binary != nil {
		node.must(os.WriteFile(node.Root()+installed, binary, 0o755))
	}

	node.sh("systemctl start keel-jail-agent; keel image import base/busybox /images/busybox.tar.gz")

	var files []string
	for i := range jails {
		files = append(files, strings.TrimPrefix(node.declare(fmt.Sprint("j", i), "exec sleep 1d"), "keel apply"))
	}

	for some := range slices.Chunk(files, batch) {
		node.sh("keel apply" + strings.Join(some, ""))
	}

	node.eventually(fmt.Sprintf("[ $(pgrep -cxf 'sleep 1d') = %d ]; ! keel get | grep -q false", jails))
	node.sh(fmt.Sprintf("for i in $(seq %d); do sleep 1; cat /proc/$(systemctl show -P MainPID keel-jail-agent)/status; done >status", samples))

	medianOf := func(key string) float64 {
		return node.number(fmt.Sprintf("awk '/^%s/ { print $2 / 1024 }' status | sort -n | sed -n %dp", key, samples/2+1))
	}

	return medianOf("RssAnon"), medianOf("VmRSS")
}
