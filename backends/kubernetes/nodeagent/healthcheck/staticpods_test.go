package healthcheck

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/test/support/must"
)

const scheduler = "kube-scheduler"

// controlPlane is a node with static pods, just after its baseline. Its clock is a little ahead of its files.
type controlPlane struct {
	t       *testing.T
	root    string
	now     time.Time
	port    int
	unready atomic.Bool
	pods    map[string]cri.StaticPod
	watch   *staticWatch
	check   health.Check
}

func newControlPlane(t *testing.T) *controlPlane {
	c := &controlPlane{t: t, root: t.TempDir(), now: time.Now().Add(-time.Minute), pods: map[string]cri.StaticPod{}}

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if c.unready.Load() {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	t.Cleanup(server.Close)

	c.port = server.Listener.Addr().(*net.TCPAddr).Port
	write(t, c.root, files{"/log": "0 stderr F Error: unknown flag\n0 stderr F Usage:\n0 stderr F   --on-error\n"})

	for _, name := range []string{apiServer, scheduler, "haproxy"} {
		c.edit(name, "")
		write(t, c.root, files{"/" + name + ".crt": ""})

		for _, file := range []string{"/manifests/" + name, "/" + name + ".crt"} {
			must.NoError(t, os.Chtimes(c.root+file, c.now, c.now))
		}

		c.run(name, true)
	}

	w := Checker{Root: c.root, Node: "a", Now: func() time.Time { return c.now }}.staticWatch(StaticPods{}, new(v1alpha1.Rollout))
	w.runtime = c

	var err error

	c.now = c.now.Add(time.Second)
	w.before, err = w.survey(t.Context(), "/manifests")
	must.NoError(t, err)

	c.now = time.Now().Add(20 * time.Second)
	c.watch = w
	c.check = w.checks()[0]

	return c
}

func (c *controlPlane) StaticPods(context.Context) (map[string]cri.StaticPod, error) {
	return c.pods, nil
}
func (c *controlPlane) LogPath(context.Context, string) string { return "/log" }

func (c *controlPlane) edit(name, flag string) {
	const format = `{kind: Pod, metadata: {name: %[1]s}, spec: {containers: [{name: main,
  command: [--cert=/%[1]s.crt, --audit-log-path=/audit, %[2]s], livenessProbe: {httpGet: {host: 127.0.0.1, port: %[3]d}}}]}}`

	write(c.t, c.root, files{"/manifests/" + name: fmt.Sprintf(format, name, flag, c.port)})
}

// run gives a pod a new container, which keeps running or exits.
func (c *controlPlane) run(name string, stays bool) {
	c.now = c.now.Add(time.Second)

	main := cri.Container{ID: c.now.String(), Created: c.now, Running: stays, Exited: !stays}
	c.pods["default/"+name+"-a"] = cri.StaticPod{Created: c.now, Containers: map[string]cri.Container{"main": main}}
}

// expect runs the check after a pause. It matches the error, followed by how that counts.
func (c *controlPlane) expect(pause time.Duration, want string) {
	c.t.Helper()

	c.now = c.now.Add(pause)

	err := c.check.Run(c.t.Context(), true)
	if health.IsDecisive(err) {
		err = fmt.Errorf("%w, decisive", err)
	} else if err != nil && c.check.Restarting() {
		err = fmt.Errorf("%w, excused", err)
	}

	expectError(c.t, err, want)
}

func TestStaticPods_mistypedFlag(t *testing.T) {
	c := newControlPlane(t)
	c.expect(0, "")

	c.edit(scheduler, "--typo")
	c.expect(0, "kube-scheduler has not restarted: not confirmed yet$")

	c.run(scheduler, false)
	c.expect(0, "not running, excused")
	c.expect(time.Second, "not running, excused")

	c.run(scheduler, false)
	c.expect(0, "kube-scheduler keeps exiting: Error: unknown flag, decisive")

	// The rollback is complete only once the kubelet has acted on it.
	c = newControlPlane(t)
	c.edit(scheduler, "")
	c.expect(0, "has not restarted")
	c.expect(time.Minute, "")
}

func TestStaticPods_eachContainerMayCrashOnce(t *testing.T) {
	var m manifest
	m.Spec.Containers = []corev1.Container{{Name: "main"}, {Name: "sidecar"}}

	crashed := func(id string) cri.Container { return cri.Container{ID: id, Created: time.Now(), Exited: true} }
	pod := cri.StaticPod{Containers: map[string]cri.Container{"main": crashed("1"), "sidecar": crashed("2")}}

	w := &staticWatch{firstCrash: map[string]string{}}
	if id := w.secondCrash(m, pod); id != "" {
		t.Errorf("container %s has crashed only once", id)
	}

	pod.Containers["sidecar"] = crashed("3")
	if id := w.secondCrash(m, pod); id != "3" {
		t.Errorf("got %q, want the second crash of the sidecar", id)
	}
}

func TestStaticPods_slowAPIServer(t *testing.T) {
	c := newControlPlane(t)
	c.edit(apiServer, "--good")
	c.edit(scheduler, "--good")

	c.run(apiServer, true)
	c.unready.Store(true)

	for range 3 {
		c.run(scheduler, false)
		c.expect(30*time.Second, "kube-apiserver fails its probe.*500.*, excused")
	}

	c.unready.Store(false)
	c.expect(0, "kube-scheduler is not running, excused")
	c.expect(4*time.Minute, "kube-scheduler is not running, excused")

	c.run(scheduler, false)
	c.expect(0, "excused")
	c.expect(restartTimeout, "is not running$")
}

// A slow restart of etcd fails the liveness probe of the API server, which then restarts too.
func TestStaticPods_eachHasItsOwnTimeToRestart(t *testing.T) {
	c := newControlPlane(t)
	c.edit(apiServer, "--good")

	delete(c.pods, "default/kube-apiserver-a")
	delete(c.pods, "default/kube-scheduler-a")
	c.expect(0, "kube-apiserver is not running, excused")
	c.expect(100*time.Second, "kube-apiserver is not running, excused")

	c.run(apiServer, true)
	c.expect(0, "kube-scheduler is not running, excused")
	c.expect(100*time.Second, "kube-scheduler is not running, excused")
	c.expect(20*time.Second, "kube-scheduler is not running$")
}

// lastHeartbeat is a watchdog that keeps the last failure that would count towards a rollback.
type lastHeartbeat struct{ failure error }

func (h *lastHeartbeat) Heartbeat(_ context.Context, failure error) error {
	h.failure = failure
	return nil
}

func TestStaticPods_kubeletReconnectsLate(t *testing.T) {
	type round struct {
		after    time.Duration
		restarts string // a component that has a new container
		unready  bool
		podRuns  bool
		want     string // the failure that counts
	}

	const late = "^new pod: did not run$"

	for name, rounds := range map[string][]round{
		"the kubelet has two minutes": {
			{restarts: apiServer},
			{after: 119 * time.Second},
			{after: time.Second, want: late},
		},
		"they begin when the API server works": {
			{restarts: apiServer, unready: true},
			{after: 20 * time.Second},
			{after: 119 * time.Second},
			{after: time.Second, want: late},
		},
		"they end with a Pod that runs": {
			{restarts: apiServer},
			{after: time.Second, podRuns: true},
			{after: time.Second, want: late},
		},
		"a rollback restarts the API server again": {
			{restarts: apiServer},
			{after: time.Second, podRuns: true},
			{after: time.Minute, restarts: apiServer},
			{after: 119 * time.Second},
		},
		"another component has restarted": {{restarts: scheduler, want: late}},
		"nothing has restarted":           {{want: late}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newControlPlane(t)

			n, controller := healthyNetwork()
			n.checkPods.now = c.watch.now
			n.apiServerRestarted = c.watch.apiServerRestarted
			n.survey(t.Context(), nil)

			passed := controller.result
			checks := append(n.checks(), c.check)

			for _, r := range rounds {
				c.now = c.now.Add(r.after)
				c.unready.Store(r.unready)

				if r.restarts != "" {
					c.run(r.restarts, true)
				}

				controller.result = podResult{Start: v1alpha1.OutcomeFailed, Message: "did not run"}
				if r.podRuns {
					controller.result = passed
				}

				var watchdog lastHeartbeat

				if confirmed, _ := health.Probe(t.Context(), &watchdog, checks, true); confirmed != r.podRuns {
					t.Errorf("%+v: confirmed is %t", r, confirmed)
				}

				expectError(t, watchdog.failure, r.want)
			}
		})
	}
}

func TestChecks_kubeletGetsNoExtraTimeWithoutARestart(t *testing.T) {
	var before Baseline
	before.Connectivity.Pods.Paths = []Path{{Check: v1alpha1.CheckNewPod, From: fromNewPod}}

	checks := Checker{Root: t.TempDir(), Now: time.Now}.Checks(before, Update{Rollout: new(v1alpha1.Rollout)})
	i := slices.IndexFunc(checks, func(c health.Check) bool { return c.Name == v1alpha1.CheckNewPod })

	if checks[i].Restarting() {
		t.Error("failures are tolerated, although the API server has not restarted")
	}
}

func TestStaticPods_changes(t *testing.T) {
	remove := func(file string) func(*controlPlane) {
		return func(c *controlPlane) { must.NoError(t, os.Remove(c.root+file)) }
	}
	overwrite := func(file string) func(*controlPlane) {
		return func(c *controlPlane) { write(t, c.root, files{file: "a: b: c"}) }
	}

	for name, tt := range map[string]struct {
		change func(*controlPlane)
		want   string
	}{
		"a firewall":              {func(c *controlPlane) { c.unready.Store(true) }, "Server Error$"},
		"broken YAML":             {overwrite("/manifests/haproxy"), "haproxy is not a valid Pod, decisive"},
		"a hidden file":           {overwrite("/manifests/.swap"), ""},
		"a removed component":     {remove("/manifests/" + scheduler), "no longer has a manifest.*decisive"},
		"another removed pod":     {remove("/manifests/haproxy"), ""},
		"a new pod":               {func(c *controlPlane) { c.edit("kube-vip", "") }, "kube-vip is not running"},
		"a new mode":              {func(c *controlPlane) { must.NoError(t, os.Chmod(c.root+"/kube-apiserver.crt", 0o600)) }, ""},
		"an audit log":            {overwrite("/audit"), ""},
		"an unread certificate":   {overwrite("/kube-apiserver.crt"), `has not read.*pkill -f \^kube-apiserver`},
		"a removed certificate":   {remove("/kube-apiserver.crt"), "has not read"},
		"a rewritten certificate": {func(c *controlPlane) { write(t, c.root, files{"/kube-apiserver.crt": ""}) }, ""},
		"a large file":            {func(c *controlPlane) { write(t, c.root, files{"/manifests/db": strings.Repeat("x", maxFileSize+1)}) }, ""},
		"a backup of the manifest": {func(c *controlPlane) {
			must.NoError(t, os.Rename(c.root+"/manifests/haproxy", c.root+"/manifests/haproxy.bak"))
			c.edit("haproxy", "--typo")
		}, "haproxy.bak declares the same pod.*decisive"},
		"a certificate in use": {func(c *controlPlane) {
			overwrite("/kube-apiserver.crt")(c)
			c.run(apiServer, true)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := newControlPlane(t)
			tt.change(c)
			c.expect(0, tt.want)
		})
	}
}

func TestServerRestart_isExpectedForAWhile(t *testing.T) {
	root := newHost(t)
	write(t, root, files{"/proc/7/comm": "k3s-server\n"})

	now := time.Now()
	before := Baseline{Programs: []Program{{Name: "k3s-server", Started: "70"}}}
	isRestarting := before.serverRestart(root, func() time.Time { return now })

	got := []bool{isRestarting()}

	write(t, root, files{"/proc/7/stat": startedAt("99")})
	got = append(got, isRestarting())

	now = now.Add(restartTimeout)
	if got = append(got, isRestarting()); fmt.Sprint(got) != "[false true false]" {
		t.Errorf("got %v", got)
	}
}
