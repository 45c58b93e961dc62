package kubernetes

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

const (
	firewallConfig = "/etc/nftables.conf"
	cniConfig      = "/etc/cni/net.d/10-pods.conflist"
	registryConfig = "/etc/containerd/certs.d/registry.test/hosts.toml"
)

// onlyImportedImages matches the message of a node that could use every check, except for registries that do not exist.
var onlyImportedImages = regexp.MustCompile(`^(skipped[^:]*:( image pull \((docker.io|ghcr.io)\),?)+)?$`)

// A hostChange is something that people change on nodes.
type hostChange struct {
	name     string
	resource string
	services string
	drains   bool
	// cause, if set, matches why it must be rolled back.
	cause string
}

func (c hostChange) String() string { return c.name }

func (c hostChange) because(cause string) hostChange {
	c.cause = cause
	return c
}

func fileChange(name, path, content, services string) hostChange {
	return hostChange{name: name, resource: fmt.Sprintf("{type: file, params: {path: %s, content: %q}}", path, content), services: services}
}

func replacement(path, match, text, services string) hostChange {
	resource := fmt.Sprintf("{type: line, params: {path: %s, match: %q, replace: %q}}", path, match, text)
	return hostChange{name: fmt.Sprintf("%s: %s [%s]", path[strings.LastIndex(path, "/")+1:], text, services), resource: resource, services: services}
}

func firewallRule(hook, rule string) hostChange {
	rules := fmt.Sprintf("table inet host { chain c { type filter hook %s priority 0; %s; }; }\n", hook, rule)
	return fileChange(hook+": "+rule, firewallConfig, rules, "nftables")
}

// withoutTags leaves only pulls by digest.
func withoutTags() hostChange {
	const hosts = "server = \"http://registry.test\"\ncapabilities = [\"pull\"]\n[host]\n"

	return fileChange("a registry without tags", registryConfig, hosts, "").because("no resolve hosts")
}

// knownHostMistakes each need another built-in health check.
func knownHostMistakes() []hostChange {
	return []hostChange{
		replacement(kubeletConfig, "^failSwapOn: false", "maxPods: 15O", "").because(`services: .kubelet.service.`),
		firewallRule("forward", "policy drop").because("Service"),
		firewallRule("output", "tcp dport 8080 drop").because("8080"),
		firewallRule("forward", "udp dport 53 drop").because("cluster DNS"),
		firewallRule("forward", "iifname eth0 tcp dport 8080 drop").because("cannot be reached from another node"),
		firewallRule("input", "tcp dport 10250 drop").because("pod logs"),
		fileChange("unreachable name server", "/etc/resolv.conf", "nameserver 10.77.0.99\n", "").because("node DNS"),
		replacement(kubeletConfig, kubetest.ClusterDNSIP, "10.0.0.53", "kubelet").because("cluster DNS .new pod"),
		replacement(registryConfig, "//registry.test", "//typo.test", "").because("image pull .registry.test"),
		replacement(cniConfig, `10\.78\.`, "10.79.", "").because("Service .new pod"),
	}
}

func generatedHostChanges() (all []hostChange) {
	for _, hook := range []string{"prerouting", "input", "forward", "output", "postrouting"} {
		all = append(all, firewallRule(hook, "policy drop; ct state established,related accept"))

		for _, port := range []string{"udp dport 53", "tcp dport 80", "tcp dport 6443", "tcp dport 8080", "tcp dport 10250"} {
			all = append(all, firewallRule(hook, port+" ct state new drop"))
		}
	}

	for _, setting := range []string{
		"ip_forward = 0", "conf.eth0.forwarding = 0", "conf.default.forwarding = 0", "ip_default_ttl = 1",
		"conf.all.arp_ignore = 8", "conf.all.rp_filter = 1", "ip_local_port_range = 60000 60001",
	} {
		all = append(all, hostChange{name: setting, resource: fmt.Sprintf("{type: sysctl, params: {values: %q}}", "net.ipv4."+setting)})
	}

	return append(all,
		fileChange("no name server", "/etc/resolv.conf", "# none\n", ""),
		fileChange("another name server", "/etc/resolv.conf", "nameserver "+kubetest.ControlPlaneIP+"\n", ""),
		fileChange("no DNS in nsswitch.conf", "/etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files\n", "").because("nsswitch"),
		replacement(kubeletConfig, "cluster.local", "cluster.example", "kubelet"),
		replacement(cniConfig, `"ptp"`, `"typo"`, ""),
		replacement(cniConfig, `0\.0\.0\.0/0`, "192.0.2.0/24", ""),
		replacement(cniConfig, `"plugins":`, `"plugins";`, ""),
		fileChange("an earlier CNI file", "/etc/cni/net.d/00-lo.conf", `{"cniVersion": "0.4.0", "name": "lo", "type": "loopback"}`, ""),
		replacement(registryConfig, "http:", "https:", ""),
		replacement(registryConfig, `test"`, `test:5000"`, ""),
		replacement(registryConfig, "^server =", "server :", ""),
		withoutTags(),
		replacement(containerdConfig, "/certs.d", "/typo.d", "containerd"),
		replacement(containerdConfig, "/usr/lib/cni", "/typo", "").because("containerd.service"),
		fileChange("a drop-in of the kubelet", "/etc/systemd/system/kubelet.service.d/typo.conf", "[Service]\nUser=typo\n", "").because("kubelet.service"),
	)
}

// withWorkloads returns nodes with residents. The first runs the controller, the second the stand-in for Calico, and
// the last the one for k3s.
func withWorkloads(t *testing.T, nodes int) *fixture {
	f := newFixture(t, nodes)
	f.Nodes[1].RunCalicoStandIn(t)
	f.Nodes[nodes-1].RunK3sStandIn(t)

	f.follow(t, quickStart, "1. Install Keel")
	f.isolateController(t)
	f.startResidents(t)

	for _, n := range f.Nodes {
		n.Exec(t, "systemctl", "enable", "--now", "nftables")
	}

	for _, n := range f.Nodes {
		f.expectRunsPods(t, n)
	}

	return f
}

// TestSoakHostChanges is TestSoakMutations for firewall rules, resolvers, sysctls, and the files of the CNI and of
// registries: ten known mistakes for each stand-in, or 62 changes with KEEL_SOAK=1. It ends with a reboot and a new node.
func TestSoakHostChanges(t *testing.T) {
	t.Parallel()

	planned := knownHostMistakes()

	if isSoak() {
		generated := generatedHostChanges()
		for _, i := range rand.New(rand.NewPCG(*campaignSeed, 0)).Perm(len(generated)) {
			planned = append(planned, generated[i])
		}
	}

	c := newCampaign(t, withWorkloads(t, 3))

	var workers sync.WaitGroup

	for _, n := range c.Nodes[1:] {
		workers.Go(func() {
			for i, change := range planned[:min(len(planned), *campaignSize)] {
				change.name = n.Name + " " + change.name
				change.drains = i%4 == 2

				if c.verdicts(t)[change.name] == "" && !t.Run(change.name, func(t *testing.T) { c.tryHostChange(t, n, change) }) {
					return // the node may be broken
				}
			}
		})
	}

	workers.Wait()

	for name, verdict := range c.verdicts(t) {
		if verdict == escaped {
			t.Errorf("%s has escaped", name)
		}
	}

	t.Run("reboot-and-new-node", func(t *testing.T) {
		n := c.Nodes[1]
		if err := n.Reboot(t.Context()); err != nil {
			t.Fatal(err)
		}

		added := c.addNewNode(t)
		c.awaitJoin(t, added)
		c.expectRunsPods(t, n)
		c.expectRunsPods(t, added)
	})
}

func (c *campaign) tryHostChange(t *testing.T, n *kubetest.Node, change hostChange) {
	rollout := campaignTimings
	if change.drains {
		rollout = strings.Replace(rollout, "{", "{disruption: Drain, ", 1)
	}

	c.applySpec(t, n.Name, fmt.Sprintf(
		"{nodeSelector: {matchLabels: {kubernetes.io/hostname: %s}}, resources: [%s], services: [%s], rollout: %s}",
		n.Name, change.resource, change.services, rollout))

	out, err := c.shell(t.Context(), "keel rollout status "+n.Name)
	verdict := contained
	message := c.rolloutReport(t, n, n.Name).Message

	if err == nil {
		verdict = harmless

		if err := c.servesPage(t.Context(), n); err != nil {
			verdict = escaped
			message = err.Error()
		}

		c.run(t, "keel rollout undo "+n.Name)
	} else {
		expectMatch(t, out, "halted: "+n.Name+": rolled back: ")
	}

	expectMatch(t, message, change.cause)
	c.run(t, "kubectl delete nodeconfig "+n.Name)
	c.expectRunsPods(t, n)
	c.record(t, verdict, change, message)
}

// churn has a pod that flaps, one that crashes, and a Job, on the second node.
const churn = `apiVersion: v1
kind: Pod
metadata: {name: flapping}
spec:
  nodeName: node-2
  containers:
    - name: web
      image: busybox:stable
      command: [sh, -c, "while :; do timeout 9 httpd -f -p 8081; sleep 7; done"]
      readinessProbe: {tcpSocket: {port: 8081}, periodSeconds: 2, failureThreshold: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: crashing}
spec: {nodeName: node-2, containers: [{name: sleep, image: "busybox:stable", command: [sh, -c, "sleep 15; exit 1"]}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: finishing}
spec:
  completions: 10000
  template: {spec: {nodeName: node-2, restartPolicy: Never, containers: [{name: sleep, image: "busybox:stable", command: [sleep, "10"]}]}}
`

// isolatePods creates a NetworkPolicy that denies everything, and enforces it on a node as a network plugin would.
func (f *fixture) isolatePods(t *testing.T, n *kubetest.Node) {
	f.Kubectl(t, `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {generateName: deny-}
spec: {podSelector: {}, policyTypes: [Ingress, Egress]}`, "create", "-f", "-")

	ips := f.run(t, "kubectl get pods -o jsonpath={.items[*].status.podIP} --field-selector status.phase=Running,spec.nodeName="+n.Name)
	rule := "ip saddr { " + strings.Join(strings.Fields(ips), ", ") + " } drop"

	n.Exec(t, "nft", "table inet deny { chain c { type filter hook forward priority 0; "+rule+"; }; }")
}

// TestSoakFalseAlarms makes good changes under pod churn: one for each disturbance, or 40 with KEEL_SOAK=1.
func TestSoakFalseAlarms(t *testing.T) {
	t.Parallel()

	f := withWorkloads(t, 2)
	f.Kubectl(t, churn, "apply", "-f", "-")

	n := f.Nodes[1]
	answer := func(status int32) func(*testing.T) {
		return func(t *testing.T) {
			f.Registry.Status.Store(status)
			t.Cleanup(func() { f.Registry.Status.Store(0) })
		}
	}

	disturbances := []struct {
		name   string
		early  bool // it begins before the update, and not during it
		start  func(*testing.T)
		report string
	}{
		{name: "replaced pod", report: onlyImportedImages.String(), start: func(t *testing.T) {
			f.run(t, "kubectl delete pod -l app=resident --field-selector spec.nodeName="+n.Name)
		}},
		{name: "rate limit", start: answer(http.StatusTooManyRequests), report: onlyImportedImages.String()},
		{name: "private registry", early: true, start: answer(http.StatusUnauthorized), report: onlyImportedImages.String()},
		{name: "default deny", early: true, report: "Service .running pod", start: func(t *testing.T) {
			// As a network plugin would enforce it.
			n.Exec(t, "nft", "table inet deny { chain c { type filter hook forward priority 0; policy drop; }; }")
		}},
		{name: "new NetworkPolicy", report: "running pod|Ready pods", start: func(t *testing.T) { f.isolatePods(t, n) }},
		{name: "DNS outage", report: "cluster DNS", start: func(t *testing.T) { f.ScaleDNS(t, 0) }},
	}

	changes := len(disturbances)
	if isSoak() {
		changes = min(40, *campaignSize)
	}

	for i := int(*campaignSeed) - 1; i < changes; i++ {
		d := disturbances[i%len(disturbances)]

		t.Run(fmt.Sprint(i+1, " ", d.name), func(t *testing.T) {
			if d.early {
				d.start(t)
			}

			// The command keeps the checks from passing before the disturbance has begun.
			f.applySpec(t, "good", fmt.Sprintf(`{nodeSelector: {matchLabels: {kubernetes.io/hostname: %s}}, resources: [
  {name: good, type: file, params: {path: /etc/good, content: "%d"}},
  {name: pause, type: command, params: {command: "until rm /run/disturbed; do sleep 0.2; done", onChange: good}}],
  rollout: {minReadySeconds: 20}}`, n.Name, i))
			await.Until(t, "the change is made", func() bool { return hostFile(t, n, "/etc/good") == fmt.Sprint(i) })

			if !d.early {
				d.start(t)
			}

			n.Exec(t, "touch", "/run/disturbed")
			f.run(t, "keel rollout status good")
			expectMatch(t, f.rolloutReport(t, n, "good").Message, d.report)
		})

		n.Exec(t, "nft", "add table inet deny; delete table inet deny")

		if d.name == "DNS outage" {
			f.ScaleDNS(t, 1)
			f.expectRunsPods(t, n)
		}
	}
}

// TestDrainedNode has a workload that leaves the node before the change is made.
func TestDrainedNode(t *testing.T) {
	t.Parallel()

	f := installOn(t, 2)
	f.isolateController(t)
	f.Nodes[1].Exec(t, "systemctl", "enable", "--now", "nftables")

	// The control-plane node takes the workload that the drain evicts.
	f.run(t, `kubectl create deployment web --image `+kubetest.RegistryImage+` -- sh -c 'trap exit TERM; httpd -f -p 8080 & wait'
kubectl rollout status deployment web
kubectl taint node node-1 node-role.kubernetes.io/control-plane-`)

	const spec = "{resources: [%s], services: [%s], rollout: {disruption: Drain, minReadySeconds: 0, unhealthySeconds: 20}}"

	for _, change := range []hostChange{
		withoutTags(),
		firewallRule("output", "tcp dport 8080 drop").because("8080"),
		firewallRule("forward", "iifname eth0 tcp dport 8080 drop").because("8080 .* from another node"),
	} {
		f.applySpec(t, "change", fmt.Sprintf(spec, change.resource, change.services))
		f.expectFailure(t, "keel rollout status change", "halted: node-2: rolled back: .*"+change.cause)
	}

	harmless := firewallRule("forward", "iifname eth0 tcp dport 23 drop")
	f.applySpec(t, "change", fmt.Sprintf(spec, harmless.resource, harmless.services))
	f.run(t, "keel rollout status change")
}
