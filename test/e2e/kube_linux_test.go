package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

func TestMain(m *testing.M) { kubetest.Main(m) }

const (
	system      = "keel-system"
	account     = "keel-node-agent"
	nodeConfigs = "/apis/keel.tlspu.io/v1alpha1/nodeconfigs/"
	// stopTimeout is the time limit for stopping an idle agent: it tries for 10 s to send
	// statuses, and the machine may be busy.
	stopTimeout = 40 * time.Second
)

type object = map[string]any

// A cluster is a real API server with everything in deploy/kubernetes: CRDs,
// permissions and policies. There is no kubelet: the test starts the agents.
type cluster struct {
	*testing.T
	*kubetest.Server
	image string         // root of the agents' pods, from make image
	pod   corev1.PodSpec // of the DaemonSet
	began time.Time
}

// deployed runs once: all tests share the server.
var deployed sync.Once

func newCluster(t *testing.T) *cluster {
	t.Helper()
	parts.Need(t, "root", "debian-root", "mounted root", "nsenter")
	dependOnKeel(t)
	c := &cluster{T: t, Server: kubetest.Shared(t), image: machine.KeelImage(t)}
	deployed.Do(c.deploy)
	c.pod = c.podOf(system, account)
	c.began = time.Now()
	return c
}

// podOf returns the spec of the pods of a DaemonSet.
func (c *cluster) podOf(namespace, name string) corev1.PodSpec {
	c.Helper()
	var set appsv1.DaemonSet
	if err := json.Unmarshal([]byte(c.kubectl("", "get", "daemonset", "-n", namespace, name, "-o", "json")), &set); err != nil {
		c.Fatal(err)
	}
	return set.Spec.Template.Spec
}

// deploy installs everything like an administrator and waits until the policies are
// active.
func (c *cluster) deploy() {
	c.Helper()
	c.kubectl("", "apply", "-f", "../../deploy/kubernetes/namespace.yaml")
	c.kubectl("", "apply", "-k", "../../deploy/kubernetes")
	c.kubectl("", "wait", "--for=condition=Established", "--timeout=60s", "crd/nodeconfigs.keel.tlspu.io", "crd/nodestates.keel.tlspu.io")
	c.AwaitStorage(c)
	c.apply("policy-works", "  type: file\n")
	mine := c.WithToken(c.NodeToken(c, system, account, "policy-works-1"))
	theirs := object{"status": object{"nodes": object{"policy-works-2": object{"lastRunTime": "2026-10-15T12:00:00Z", "lastResult": "error"}}}}
	await.Until(c.T, "the policies work", func() bool {
		err := c.Do(c.Context(), mine, http.MethodPatch, nodeConfigs+"policy-works/status?dryRun=All", theirs, nil)
		return err != nil && strings.Contains(err.Error(), "of no other node")
	})
	c.kubectl("", "delete", "nodeconfig", "policy-works")
}

// narrate logs a step with its time.
func (c *cluster) narrate(format string, args ...any) {
	c.Helper()
	c.Logf("%6.2fs  %s", time.Since(c.began).Seconds(), fmt.Sprintf(format, args...))
}

func (c *cluster) kubectl(input string, args ...string) string {
	c.Helper()
	return strings.TrimSuffix(c.Kubectl(c, input, args...), "\n")
}

// apply applies a NodeConfig for the duration of the test.
func (c *cluster) apply(name, spec string) {
	c.Helper()
	c.kubectl("apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: "+name+"}\nspec:\n"+spec, "apply", "-f", "-")
	c.Cleanup(func() {
		// It may already be deleted.
		_ = c.Do(context.WithoutCancel(c.Context()), c.Admin(), http.MethodDelete, nodeConfigs+name, nil, nil)
	})
}

// edit merges spec into that of a NodeConfig and returns the new generation.
func (c *cluster) edit(name string, spec object) int64 {
	c.Helper()
	var nc v1alpha1.NodeConfig
	if err := c.Do(c.Context(), c.Admin(), http.MethodPatch, nodeConfigs+name, object{"spec": spec}, &nc); err != nil {
		c.Fatal(err)
	}
	return nc.Generation
}

func (c *cluster) nodeConfig(name string) (nc v1alpha1.NodeConfig) {
	c.Helper()
	if err := c.Do(c.Context(), c.Admin(), http.MethodGet, nodeConfigs+name, nil, &nc); err != nil {
		c.Fatal(err)
	}
	return nc
}

// succeeded reports whether a node's status has success for the current generation.
func (c *cluster) succeeded(name, node string) bool {
	c.Helper()
	nc := c.nodeConfig(name)
	s, ok := nc.Status.Nodes[node]
	return ok && s.LastResult == v1alpha1.Success && s.ObservedGeneration == nc.Generation && !s.RestartPending
}

// node creates a Node like a kubelet.
func (c *cluster) node(name string, labels map[string]string) {
	c.Helper()
	c.Node(c, corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels},
		Status: corev1.NodeStatus{
			NodeInfo:   corev1.NodeSystemInfo{KubeletVersion: "v1.37.2", OSImage: "Debian GNU/Linux 12 (bookworm)"},
			Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}, {Type: corev1.NodeHostName, Address: name}},
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
		},
	})
}

// An agent is the built binary as the container of a pod of the DaemonSet.
type agent struct {
	*cluster
	node    string
	host    *machine.Host // it runs on; nil: on this machine, with a directory as its root
	root    string
	pod     corev1.PodSpec // of the DaemonSet
	ports   []string       // flags for free ports: the pod has no network of its own, and the log has the ports
	account string         // directory of the pod's ServiceAccount
	env     []string       // address of the API server

	process *machine.Process
	output  *buffer
}

// agent returns an agent for a node, with a token bound to it. Call start to start it.
func (c *cluster) agent(node string, host *machine.Host, root string) *agent {
	c.Helper()
	a := &agent{cluster: c, node: node, host: host, root: root, pod: c.pod, ports: []string{"--stability-window=100ms", "--metrics-addr=127.0.0.1:0", "--health-addr=127.0.0.2:0"}, output: new(buffer)}
	a.identify(system, account)
	return a
}

// identify gives the agent a token bound to its node.
func (a *agent) identify(namespace, account string) {
	a.Helper()
	a.account, a.env = a.InCluster(a, namespace, a.NodeToken(a, namespace, account, a.node))
	a.Cleanup(func() {
		if a.Failed() {
			a.Logf("log of the last agent on %s:\n%s", a.node, a.output.tail())
		}
	})
}

// start starts the agent with arguments in addition to those of the DaemonSet.
func (a *agent) start(args ...string) {
	a.Helper()
	container := a.pod.Containers[0]
	args = append(append([]string{}, container.Args...), args...)
	cmd := exec.Command("/usr/bin/keel", append(args, a.ports...)...)
	cmd.Env = append([]string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}, a.env...)
	for _, e := range container.Env {
		fields := map[string]string{"spec.nodeName": a.node, "metadata.namespace": system}
		if e.ValueFrom != nil {
			e.Value = fields[e.ValueFrom.FieldRef.FieldPath]
		}
		cmd.Env = append(cmd.Env, e.Name+"="+e.Value)
	}
	a.output = new(buffer)
	cmd.Stdout, cmd.Stderr = a.output, a.output
	pod := machine.Pod{
		Image: a.image, Root: a.root, ReadOnly: *container.SecurityContext.ReadOnlyRootFilesystem,
		Mounts: map[string]string{"/var/run/secrets/kubernetes.io/serviceaccount": a.account},
	}
	for _, v := range a.pod.Volumes {
		if path := v.HostPath.Path; path != "/" {
			pod.Only = append(pod.Only, path)
		}
	}
	if a.host != nil {
		a.process = a.host.Start(a, pod, cmd)
	} else {
		a.process = pod.Start(a, cmd)
	}
}

// get sends a request to the agent. code is 0 if there is no response.
func (a *agent) get(settings, path string) (code int, text string) {
	a.Helper()
	addr := regexp.MustCompile(`settings[=":]+` + settings + `[", ]+addr[=":]+([^\s"]+)`).FindStringSubmatch(a.output.String())
	if addr == nil {
		return 0, ""
	}
	ctx, cancel := context.WithTimeout(a.Context(), 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr[1]+path, nil)
	if err != nil {
		a.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, ""
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, ""
	}
	return resp.StatusCode, strings.TrimSpace(string(body))
}

// ready returns the result of the readiness probe.
func (a *agent) ready() (code int, text string) { return a.get("health-addr", "/readyz") }

// awaitReady waits until the agent is ready.
func (a *agent) awaitReady() {
	a.Helper()
	await.Until(a.T, "the agent of "+a.node+" is ready", func() bool {
		code, _ := a.ready()
		return code == http.StatusOK || a.ended()
	})
	if a.ended() {
		a.Fatalf("the agent of %s ended: %v", a.node, a.process.Wait())
	}
}

// metric returns the value of a series, or -1 if there is none.
func (a *agent) metric(series string) float64 {
	a.Helper()
	_, text := a.get("metrics-(?:addr|port)", "/metrics")
	for line := range strings.Lines(text) {
		if value, ok := strings.CutPrefix(line, series+" "); ok {
			n, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			if err != nil {
				a.Fatal(err)
			}
			return n
		}
	}
	return -1
}

func (a *agent) ended() bool {
	select {
	case <-a.process.Exited():
		return true
	default:
		return false
	}
}

// stop stops the agent like the kubelet, and returns the error of its exit code.
func (a *agent) stop() error {
	a.Helper()
	if err := a.process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	return a.wait()
}

// wait blocks until the agent exits.
func (a *agent) wait() error {
	a.Helper()
	select {
	case <-a.process.Exited():
		return a.process.Wait()
	case <-time.After(stopTimeout):
	}
	err := a.process.Signal(syscall.SIGQUIT) // makes it print its goroutines
	<-a.process.Exited()
	return errors.Join(fmt.Errorf("timed out after %s", stopTimeout), err)
}

// buffer may be read while a process writes to it.
type buffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// lines returns the lines that contain all words.
func (b *buffer) lines(words ...string) (list []string) {
	for line := range strings.Lines(b.String()) {
		all := true
		for _, w := range words {
			all = all && strings.Contains(line, w)
		}
		if all {
			list = append(list, strings.TrimSuffix(line, "\n"))
		}
	}
	return list
}

// tail returns the end of the output.
func (b *buffer) tail() string {
	text := b.String()
	return text[max(0, len(text)-20000):]
}
