package jails

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

// A fault happens to the node with an index, or to the whole cluster. It checks what the observer has seen.
type fault struct {
	name string
	run  func(o *observed, node int)
}

// TestSoakFaults injects one fault for each seed: a sample, or 100 with KEEL_SOAK=1. KEEL_SEED is
// the first seed, and resumes a campaign.
func TestSoakFaults(t *testing.T) {
	t.Parallel()
	parts.Need(t, "strace")

	runFaults(t, bootObserved(t, shortTimings()), faults(), 100)
}

// TestSoakMeshFaults is TestSoakFaults on rented servers, with 50 seeds.
func TestSoakMeshFaults(t *testing.T) {
	t.Parallel()
	parts.Need(t, "strace")

	runFaults(t, bootObservedMesh(t, shortTimings()), append(faults(), fault{"a tunnel is deleted", deleteTunnel}), 50)
}

func deleteTunnel(o *observed, node int) {
	o.disrupt(o.dependsOn(node), func() { o.nodes[node].sh("ip link del wg-keel") }, func() {})
}

func runFaults(t *testing.T, o *observed, all []fault, seeds int) {

	first, _ := strconv.Atoi(os.Getenv("KEEL_SEED"))

	end := first + 4
	if os.Getenv("KEEL_SOAK") == "1" {
		end = max(seeds, first+1)
	}

	for seed := first; seed < end; seed++ {
		// Each round has every fault once, in another order.
		order := rand.New(rand.NewPCG(uint64(seed/len(all)), 0)).Perm(len(all))
		chosen := all[order[seed%len(all)]]
		node := rand.New(rand.NewPCG(uint64(seed), 1)).IntN(len(o.nodes))

		began := time.Now()
		chosen.run(o, node)
		rows := o.checkRows()

		t.Logf("seed %d: %s (node-%d) took %.0f s; %d requests and %d rows so far",
			seed, chosen.name, node+1, time.Since(began).Seconds(), o.requests(), rows)

		if t.Failed() {
			t.Fatalf("repeat it with KEEL_SEED=%d", seed)
		}
	}
}

func faults() []fault {
	return []fault{
		{"an agent is stopped", silently(stopAgent)},
		{"an agent is killed", silently(killAgent)},
		{"an agent is paused", silently(pauseAgent)},
		{"an agent's disk is slow", silently(failingSync("delay_enter=6s"))},
		{"an agent's disk is full", silently(failingSync("error=ENOSPC"))},
		{"a node cannot reach the control plane", silently(blockHeartbeats)},
		{"a node does not hear the control plane", silently(blockResponses)},
		{"no node can reach the control plane", silently(blockAllHeartbeats)},
		{"the control plane is killed", silently(killControlPlane)},
		{"the control plane restarts while an agent is stopped", silently(restartBlind)},
		{"a node is drained", silently(drainNode)},
		{"a host loses its power", cutPower},
		{"a host loses its network", cutNetwork},
		{"jail traffic is lost in one direction", blockJailTraffic},
		{"replicas are killed", killReplicas},
		{"a proxy is killed", killProxy},
		{"a good version is applied", applyGoodVersion},
		{"a bad version is applied", applyBadVersion},
	}
}

// silently makes a fault of something that must fail no request.
func silently(inject func(*observed, int) (heal func())) func(*observed, int) {
	return func(o *observed, node int) {
		heal := inject(o, node)
		o.pause(o.deadAfter)
		heal()

		o.settle()
		o.expectNoFailure("without a fault of a jail or its network")
	}
}

const signalAgent = "systemctl kill --kill-whom main keel-jail-agent -s "

func stopAgent(o *observed, node int) func() {
	o.nodes[node].sh("systemctl stop keel-jail-agent")

	return func() { o.nodes[node].sh("systemctl start keel-jail-agent") }
}

func killAgent(o *observed, node int) func() {
	o.nodes[node].sh(signalAgent + "KILL")

	return func() {}
}

func pauseAgent(o *observed, node int) func() {
	o.nodes[node].sh(signalAgent + "STOP")

	return func() { o.nodes[node].sh(signalAgent + "CONT") }
}

// failingSync tampers with an agent's fsync, and makes it save something. Its node must stay alive.
func failingSync(effect string) func(*observed, int) func() {
	return func(o *observed, node int) func() {
		agent := o.nodes[node].sh("systemctl show -P MainPID keel-jail-agent")

		cmd := exec.Command("nsenter", "-t", strconv.Itoa(o.nodes[node].PID), "-p", "unshare", "--mount-proc",
			"strace", "-f", "-o", os.DevNull, "-e", "trace=fsync", "-e", "inject=fsync:"+effect, "-p", agent)
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}

		tracer, err := machine.Start(cmd)
		o.must(err)
		o.nodes[node].eventually("grep -E '^TracerPid:.[1-9]' /proc/" + agent + "/status")

		countDeaths := fmt.Sprintf("keel get events node-%d | grep -c NodeDead || true", node+1)
		before := o.operate(countDeaths)
		o.operate(fmt.Sprintf("keel cluster cordon node-%d", node+1))

		return func() {
			if o.operate(countDeaths) != before {
				o.Error("the node was declared dead")
			}

			o.must(syscall.Kill(-tracer.PID, syscall.SIGKILL))
			o.operate(fmt.Sprintf("keel cluster uncordon node-%d", node+1))
		}
	}
}

func blockHeartbeats(o *observed, node int) func() {
	return drop(o.host, fmt.Sprintf("ip saddr 192.0.2.1%d tcp dport 7620", node+1))
}

func blockResponses(o *observed, node int) func() { return drop(o.nodes[node], "tcp sport 7620") }

func blockAllHeartbeats(o *observed, _ int) func() {
	before := fmt.Sprint(o.processes("web"))
	heal := drop(o.host, "iifname eth0 tcp dport 7620")

	return func() {
		heal()
		o.settle()

		if after := fmt.Sprint(o.processes("web")); after != before {
			o.Errorf("the replicas were %s, and are now %s", before, after)
		}
	}
}

func killControlPlane(o *observed, _ int) func() {
	o.sh("systemctl kill --kill-whom main -s KILL keel-controlplane")

	return func() {}
}

func restartBlind(o *observed, node int) func() {
	heal := stopAgent(o, node)
	o.sh("systemctl restart keel-controlplane")

	return heal
}

func drainNode(o *observed, node int) func() {
	name := fmt.Sprint("node-", node+1)
	o.fails(asOperator+"keel cluster drain "+name, "these jails cannot move: client")

	return func() { o.operate("keel cluster uncordon " + name) }
}

// onlyOn returns the services that have all their replicas on one node.
func (o *observed) onlyOn(node int) map[string]bool {
	services := map[string]bool{}

	for _, service := range []string{"web", "fast", "db"} {
		replicas := o.processes(service)
		services[service] = len(replicas[(node+1)%3])+len(replicas[(node+2)%3]) == 0
	}

	return services
}

// disrupt checks that requests recover after a fault, and again after its end.
func (o *observed) disrupt(excused excuse, inject func(), heal func()) {
	o.Helper()

	inject()
	began := time.Now()

	o.pause(o.deadAfter)
	o.expectRecovery("during the fault", began, excused)

	heal()
	o.settle()

	// What had no replica or no client needs time to start.
	o.awaitStreaks(time.Minute, nobody)

	for p, failures := range o.takeFailures() {
		if !excused(p) && last(failures).at.Sub(failures[0].at) > recoveryTime {
			o.Errorf("after the fault: %s has failed for long: %v", p.name, last(failures).err)
		}
	}
}

func (o *observed) dependsOn(node int) excuse {
	gone := o.onlyOn(node)

	return func(p *probe) bool { return p.node == node || gone[p.service] }
}

func cutPower(o *observed, node int) {
	o.disrupt(o.dependsOn(node), o.nodes[node].Off, func() {
		o.must(o.nodes[node].Reboot(o.Context()))
		o.findClient(node)
	})
}

func cutNetwork(o *observed, node int) {
	cut := func() { o.network.Cut(o.TB, o.nodes[node].Host) }
	heal := func() { o.network.Heal(o.TB, o.nodes[node].Host) }

	o.disrupt(o.dependsOn(node), cut, heal)
}

func blockJailTraffic(o *observed, node int) {
	other := (node + 1) % len(o.nodes)
	onlyOn := map[int]map[string]bool{node: o.onlyOn(node), other: o.onlyOn(other)}

	excused := func(p *probe) bool {
		return (p.node == node && onlyOn[other][p.service]) || (p.node == other && onlyOn[node][p.service])
	}

	var heal func()
	o.disrupt(excused, func() { heal = drop(o.nodes[node], o.jailTrafficFrom(other)) }, func() { heal() })
}

func killReplicas(o *observed, node int) {
	gone := o.onlyOn(node)

	kill := func() {
		for _, service := range []string{"web", "fast", "db"} {
			for _, pid := range o.processes(service)[node] {
				o.nodes[node].sh("kill -KILL " + pid)
			}
		}
	}

	o.disrupt(func(p *probe) bool { return gone[p.service] }, kill, func() {})
}

func killProxy(o *observed, node int) {
	kill := func() { o.nodes[node].sh("kill -KILL $(readlink /var/db/keel/proxy/process/last/pid)") }

	o.disrupt(nobody, kill, func() {})
}

func applyGoodVersion(o *observed, _ int) { o.update() }

func applyBadVersion(o *observed, node int) {
	all := badVersions()
	o.versions++
	o.tryBadVersion(all[(o.versions+node)%len(all)])
}
