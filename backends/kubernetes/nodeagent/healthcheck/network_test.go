package healthcheck

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/test/support/must"
)

type podResult = v1alpha1.CheckPodResult

// podController gives the same result for each check Pod.
type podController struct {
	Controller
	result   podResult
	isSilent bool
	requests []int64
	hasPod   bool
}

func (c *podController) RunCheckPod(_ context.Context, request v1alpha1.CheckPodRequest) (*podResult, error) {
	c.requests = append(c.requests, request.ID)
	c.hasPod = true

	if c.isSilent {
		return nil, errBroken
	}

	return &c.result, nil
}

func (c *podController) RemoveCheckPod(context.Context) { c.hasPod = false }

// healthyNetwork returns the network of a node without pods, before its survey.
func healthyNetwork(ports ...int) (*network, *podController) {
	c := &podController{result: podResult{Start: "Passed", Exec: "Passed", IP: "127.0.0.1", Connections: []v1alpha1.Outcome{"Passed"}}}
	c.result.Report.DNS.Server = "10.0.0.10"

	n := Checker{Controller: c, Now: time.Now}.network(PodNetwork{Ports: ports}, Update{Rollout: new(v1alpha1.Rollout)})
	n.runtime = &fakeRuntime{}
	n.isDNSDown = func(context.Context) bool { return false }
	n.apiServerRestarted = func() time.Time { return time.Time{} }

	return n, c
}

func runAll(t *testing.T, checks []health.Check) error {
	return errors.Join(health.RunAll(t.Context(), checks, true)...)
}

func TestCheckPod_afterTheChange(t *testing.T) {
	for name, tt := range map[string]struct {
		change    func(*podResult)
		isDNSDown bool
		want      string
	}{
		"healthy":    {change: func(*podResult) {}},
		"no sandbox": {change: func(r *podResult) { *r = podResult{Start: "Failed", Message: "no CNI"} }, want: "^new pod: no CNI"},
		"refused":    {change: func(r *podResult) { *r = podResult{Message: "quota"} }, want: "^new pod: no check Pod .*quota.*skipChecks"},
		"no Service": {change: func(r *podResult) { r.Report.ServiceError = "dropped" }, want: `^Service \(new pod\): dropped$`},
		"no DNS":     {change: func(r *podResult) { r.Report.DNSError = "dropped" }, want: `^cluster DNS \(new pod\): dropped$`},
		"no exec":    {change: func(r *podResult) { r.Exec = "Failed" }, want: "^pod exec: kubectl exec no longer works"},
		"DNS outage": {change: func(r *podResult) { r.Report.DNSError = "dropped" }, isDNSDown: true, want: "cannot be used"},
		"wrong clusterDNS in an outage": {isDNSDown: true, want: "dropped$", change: func(r *podResult) {
			r.Report = v1alpha1.CheckPodReport{DNSError: "dropped", DNS: v1alpha1.ClusterDNS{Server: "10.0.0.53"}}
		}},
		"harmless sidecar": {change: func(r *podResult) { r.Policies = "proxy" }},
		"new NetworkPolicy": {want: "no check Pod could test", change: func(r *podResult) {
			r.Policies = "deny"
			r.Report.ServiceError = "dropped"
		}},
	} {
		t.Run(name, func(t *testing.T) {
			n, c := healthyNetwork()
			n.survey(t.Context(), nil)

			n.isDNSDown = func(context.Context) bool { return tt.isDNSDown }
			tt.change(&c.result)
			expectError(t, runAll(t, n.checks()), tt.want)

			if c.hasPod {
				t.Error("the Pod has stayed")
			}
		})
	}
}

func TestCheckPod_beforeTheChange(t *testing.T) {
	for name, tt := range map[string]struct {
		change   func(*network, *podController)
		notReady error
		// want are the required checks that are skipped.
		want []string
		pods int
	}{
		"healthy":       {change: func(*network, *podController) {}, pods: 1},
		"NotReady":      {change: func(*network, *podController) {}, notReady: errBroken, want: []string{"new pod"}},
		"not wanted":    {change: func(n *network, _ *podController) { n.spec.SkipChecks = []string{"new pod"} }},
		"refused":       {change: func(_ *network, c *podController) { c.result = podResult{} }, want: []string{"new pod"}, pods: 3},
		"no controller": {change: func(_ *network, c *podController) { c.isSilent = true }, want: []string{"new pod"}, pods: 1},
		"isolated": {
			change: func(_ *network, c *podController) { c.result.Report.DNSError = "dropped" },
			want:   []string{"cluster DNS (new pod)"},
			pods:   3,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			n, c := healthyNetwork()
			tt.change(n, c)

			problem := n.survey(t.Context(), tt.notReady).Problem
			required := slices.DeleteFunc(n.checks(), func(c health.Check) bool { return c.Optional })
			skipped := health.TakeBaseline(t.Context(), required, nil, slog.New(slog.DiscardHandler)).Skipped

			if pods := len(slices.Compact(c.requests)); !slices.Equal(skipped, tt.want) || (problem == "") != (tt.want == nil) || pods != tt.pods {
				t.Errorf("%s: skipped %q after %d Pods: %s", name, skipped, pods, problem)
			}
		})
	}
}

func TestCheckPod_aBanOnExecIsNoProblem(t *testing.T) {
	n, c := healthyNetwork()
	c.result.Exec = ""

	n.survey(t.Context(), nil)
	expectError(t, runAll(t, n.checks()), "")
}

func TestCheckPod_silenceChangesNoVerdict(t *testing.T) {
	n, c := healthyNetwork()
	n.survey(t.Context(), nil)

	start := n.checks()[:1]

	for _, step := range []struct {
		start v1alpha1.Outcome // empty for no answer
		want  string
	}{{"", "not confirmed"}, {"Failed", "no CNI"}, {"", "no CNI"}, {"Passed", ""}, {"", "not confirmed"}} {
		c.result = podResult{Start: step.start, Message: "no CNI"}
		c.isSilent = step.start == ""

		expectError(t, runAll(t, start), step.want)
	}
}

func TestPodPorts_areProbedOnAnEmptyNode(t *testing.T) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must.NoError(t, err)

	n, c := healthyNetwork(listener.Addr().(*net.TCPAddr).Port)
	n.survey(t.Context(), nil)
	expectError(t, runAll(t, n.checks()), "")

	c.result.Connections[0] = ""
	expectError(t, runAll(t, n.checks()), "not confirmed")

	c.result.Connections[0] = "Failed"
	expectError(t, runAll(t, n.checks()), "^pod ports .other node.* from another node$")

	c.result.Connections = nil
	must.NoError(t, listener.Close())
	expectError(t, runAll(t, n.checks()), "^pod ports .node.* cannot be reached\n.*no other node")
}

func TestMergePorts(t *testing.T) {
	var older []int
	for port := range 100 {
		older = append(older, port+1)
	}

	if got := MergePorts([]int{2, 2}, older); len(got) != maxPorts || !cmp.Equal(got[:3], []int{2, 1, 3}) {
		t.Errorf("got %v", got)
	}
}

func TestControlPlane_requiresWhatHasWorked(t *testing.T) {
	type outcomes = map[string]v1alpha1.Outcome

	before := &v1alpha1.Observation{ControlPlane: outcomes{"etcd": "Passed", "supervisor": "Failed"}}

	for want, after := range map[string]outcomes{
		"":                     before.ControlPlane,
		"etcd no longer works": {"etcd": "Failed"},
		"not confirmed":        {"etcd": ""},
		"nothing could test":   nil,
	} {
		o := newOutside(fixedObserver{answer: &v1alpha1.Observation{ControlPlane: after}}, before)
		expectError(t, runAll(t, o.controlPlaneChecks()), want)
	}
}
