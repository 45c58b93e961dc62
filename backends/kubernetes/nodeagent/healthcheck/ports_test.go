package healthcheck

import (
	"context"
	"net"
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/v1alpha1"
)

// runtimeWithNewPod starts pods that have the loopback address, and a network that cannot be entered.
func runtimeWithNewPod(t *testing.T) *fakeRuntime {
	runtime := &fakeRuntime{process: t.TempDir(), ip: "127.0.0.1"}
	write(t, runtime.process, files{"/ns/net": ""})

	return runtime
}

func TestSurvey_triesFormerPortsThatNoProbeCovers(t *testing.T) {
	seen := &v1alpha1.Observation{Pods: []v1alpha1.ObservedPod{
		{ProbeAddress: "10.1.0.2:8080", Connection: v1alpha1.OutcomePassed},
		{ProbeAddress: "10.1.0.3:443", Connection: v1alpha1.OutcomeFailed},
	}}

	var b Baseline

	g := Checker{Root: t.TempDir(), Observer: fixedObserver{seen}, Now: time.Now}
	g.survey(t.Context(), &b, &v1alpha1.Rollout{}, []int{80, 443, 8080})

	if diff := cmp.Diff(map[int]bool{80: false, 443: false}, b.Connectivity.Inbound); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	for _, check := range g.Checks(b, &v1alpha1.Rollout{}) {
		if check.Name == "pod ports (other node)" {
			expectError(t, check.Run(t.Context(), true), "cannot be used")
			return
		}
	}

	t.Error("the checker lacks the check")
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

func TestPodPorts_areProbedOnAnEmptyNode(t *testing.T) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)

	runtime := runtimeWithNewPod(t)
	n := &network{runtime: runtime}
	n.before.Paths = n.survey(t.Context(), []int{listener.Addr().(*net.TCPAddr).Port})

	check := n.check(v1alpha1.CheckPodPorts, fromNode)
	expectError(t, check.Run(t.Context(), true), "")

	if got := runtime.started.Load(); got != 4 {
		t.Errorf("got %d pods, want one for each direction, before and after", got)
	}

	must(t, listener.Close())
	expectError(t, check.Run(t.Context(), true), "cannot be reached")
}

func TestInbound(t *testing.T) {
	type outcomes = []v1alpha1.Outcome

	runtime := runtimeWithNewPod(t)
	answer := &v1alpha1.Observation{Connections: outcomes{"Passed"}}

	in := inbound{newOutside(fixedObserver{answer}, nil)}
	in.runtime = runtime
	in.before.Connectivity.Inbound = in.survey(t.Context(), []int{80}, answer)
	check := in.checks()[0]

	for _, step := range []struct {
		connections outcomes
		isStopped   bool
		want        string
	}{
		{outcomes{"Passed"}, false, ""},
		{outcomes{"Failed"}, true, "not confirmed"},
		{nil, false, "cannot be used"},
		{outcomes{"Failed"}, false, "port 80 .* another node"},
		{outcomes{"Failed"}, true, "port 80"},
		{nil, false, "port 80"},
		{outcomes{"Passed"}, true, ""},
	} {
		answer.Connections = step.connections
		write(t, runtime.process, files{"/ns/net": ""})

		if step.isStopped {
			must(t, os.Remove(runtime.process+"/ns/net"))
		}

		expectError(t, check.Run(t.Context(), true), step.want)
	}

	in.observer = failingObserver{}
	expectError(t, check.Run(t.Context(), true), "not confirmed")

	if got := in.survey(t.Context(), []int{80}, nil); got != nil {
		t.Errorf("without a controller: got %v", got)
	}
}

type failingObserver struct{}

func (failingObserver) Observe(context.Context, v1alpha1.ObservationRequest) (*v1alpha1.Observation, error) {
	return nil, errBroken
}
