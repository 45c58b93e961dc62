package observability

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/browser"
	"github.com/tlspu/keel/test/support/kubetest"
	"github.com/tlspu/keel/test/support/parts"
)

type object = map[string]any

// secret is in the documents of testdata, and must never be shown.
const secret = "hunter2"

// fleet is a Kubernetes API server and a jail cluster. Their agents manage scratch directories.
type fleet struct {
	*kubetest.Server
	dir, repo    string
	env          []string
	targets      map[string][]string // metrics addresses by job
	controlPlane *process            // of the jails
	controller   *process
	nodeAgents   []*process
	jailAgents   []*process
}

// TestSoakObservability shows 5,000 nodes with KEEL_SOAK=1, and otherwise a few pages of them.
func TestSoakObservability(t *testing.T) {
	parts.Need(t, "root", "chromedriver", "prometheus", "openssl")
	repo, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	f := &fleet{Server: kubetest.Start(t, kubetest.Options{}), dir: t.TempDir(), repo: repo, targets: map[string][]string{}}
	f.env = []string{
		"PATH=" + parts.Keel(t) + ":" + filepath.Dir(parts.Path("kubectl")) + ":" + os.Getenv("PATH"), "HOME=" + f.dir, "TMPDIR=" + t.TempDir(), "DATA=" + repo + "/test/observability/testdata",
		"KUBECONFIG=" + f.Kubeconfig(t, f.Admin()), "KEEL_CONTEXT=cluster/operator.json",
	}
	f.startKubernetes(t)
	f.startJails(t)
	t.Run("prometheus", f.testPrometheus)
	t.Run("rollout-status", f.testRolloutStatus)
	b := browser.Start(t)
	t.Run("jails", func(t *testing.T) { f.testJailUI(t, b) })
	t.Run("kubernetes", func(t *testing.T) { f.testKubernetesUI(t, b) })
}

func readyNode(name, pool string) corev1.Node {
	return corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"pool": pool}},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	}
}

func (f *fleet) startKubernetes(t *testing.T) {
	f.InstallCRDs(t, f.repo+"/deploy/kubernetes/crd")
	f.sh(t, "kubectl apply -f $DATA/nodeconfigs.yaml; mkdir -p web-3/etc/motd web-1/etc; printf renewed >web-1/etc/registry.crt")
	f.controller = f.start(t, "keel controlplane --backend kubernetes --kubeconfig $KUBECONFIG"+f.monitored(t, "keel-controlplane"))
	f.sh(t, "kubectl create serviceaccount default")
	for i, name := range []string{"db-1", "db-2", "web-1", "web-2", "web-3", "web-4"} {
		f.Node(t, readyNode(name, name[:len(name)-2]))
		f.addAgentPod(t, name, true)
		f.sh(t, "mkdir -p "+name)
		f.nodeAgents = append(f.nodeAgents, f.start(t, fmt.Sprintf("keel node-agent --kubeconfig $KUBECONFIG --node-name %[1]s --host-root %[1]s --source-namespaces keel-system --status %s", name, []string{"map", "node"}[i%2])+f.monitored(t, "keel-node-agent")))
	}
}

// addAgentPod creates a ready Pod that is named after its node. The agents are processes here,
// so it only stands for one.
func (f *fleet) addAgentPod(t *testing.T, node string, hostPID bool) {
	t.Helper()
	pod := corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: node, Labels: map[string]string{"app.kubernetes.io/name": "keel-node-agent"}},
		Spec:       corev1.PodSpec{NodeName: node, HostPID: hostPID, Containers: []corev1.Container{{Name: "agent", Image: "keel"}}},
	}
	if err := f.Do(t.Context(), f.Admin(), http.MethodPost, "/api/v1/namespaces/default/pods", pod, nil); err != nil {
		t.Error(err)
	}
	f.setPodReady(t, node, corev1.ConditionTrue)
}

func (f *fleet) setPodReady(t *testing.T, name string, status corev1.ConditionStatus) {
	t.Helper()
	patch := object{"status": object{"conditions": []object{{"type": corev1.PodReady, "status": status}}}}
	if err := f.Do(t.Context(), f.Admin(), http.MethodPatch, "/api/v1/namespaces/default/pods/"+name+"/status", patch, nil); err != nil {
		t.Error(err)
	}
}

func (f *fleet) startJails(t *testing.T) {
	f.controlPlane = f.start(t, "keel controlplane --state-dir cluster --addr 127.0.0.1:0 --heartbeat-interval 500ms --node-timeout 10s"+f.monitored(t, "keel-cluster"))
	address := f.controlPlane.await(t, `--join (\S+) `)
	for _, name := range []string{"host-1", "host-2", "host-3"} {
		f.jailAgents = append(f.jailAgents, f.start(t, fmt.Sprintf("keel jail-agent --driver memory --state-dir %[1]s --socket %[1]s/run/socket --node-id %[1]s --advertise-addr 127.0.0.1:0 --join %s --token $(keel cluster token) --ingress-image base/web", name, address)+f.monitored(t, "keel-jail-agent")))
		f.eventually(t, fmt.Sprintf("test -S %[1]s/run/socket; keel jail-agent memory image base/web --state-dir %[1]s", name))
	}
	f.eventually(t, "test $(keel get nodes -o yaml | grep -c base/web) = 3")
	f.sh(t, ". $DATA/jails.sh")
}

// monitored returns the flags for a daemon that Prometheus will scrape.
func (f *fleet) monitored(t *testing.T, job string) string {
	address := freeAddress(t)
	f.targets[job] = append(f.targets[job], address)
	return " --health-addr 0 --metrics-addr " + address
}

// freeAddress avoids 127.0.0.1, where other tests compete for ports.
func freeAddress(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.77:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	return l.Addr().String()
}

func (f *fleet) command(script string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = f.dir, f.env, &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (f *fleet) sh(t *testing.T, script string) {
	t.Helper()
	if out, err := f.command(script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func (f *fleet) eventually(t *testing.T, script string) {
	t.Helper()
	await.Until(t, script, func() bool { return f.command(script).Run() == nil })
}

// process is a daemon that runs until the test ends.
type process struct {
	*exec.Cmd
	log    kubetest.Log
	output string
}

func (f *fleet) start(t *testing.T, command string) *process {
	t.Helper()
	p := &process{Cmd: f.command("exec " + command)}
	p.Stdout, p.Stderr = &p.log, &p.log
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.signal(syscall.SIGKILL)
		_ = p.Wait()
		if out := p.output + p.log.Drain(); t.Failed() {
			t.Logf("%.30s: %s", command, out[max(0, len(out)-400):])
		}
	})
	return p
}

func (p *process) signal(s syscall.Signal) { _ = syscall.Kill(-p.Process.Pid, s) }

// await returns the first group of a pattern, once the output matches it.
func (p *process) await(t *testing.T, pattern string) string {
	t.Helper()
	re := regexp.MustCompile(pattern)
	await.Until(t, "the output matches "+pattern, func() bool { p.output += p.log.Drain(); return re.MatchString(p.output) })
	return re.FindStringSubmatch(p.output)[1]
}

func request(t *testing.T, method, url string, body io.Reader, into any) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, body)
	if err != nil {
		t.Fatal(err)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = res.Body.Close() }()
	if data, err := io.ReadAll(res.Body); err != nil || res.StatusCode != http.StatusOK || json.Unmarshal(data, into) != nil {
		t.Fatalf("%s: %s, %v: %.500s", url, res.Status, err, data)
	}
}
