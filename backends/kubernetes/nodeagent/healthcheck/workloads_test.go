package healthcheck

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/backends/kubernetes/internal/netprobe"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/test/support/must"
)

var errBroken = errors.New("broken")

func TestResults_firstBroken(t *testing.T) {
	a := Path{Check: v1alpha1.CheckService, Pod: "a"}
	b := Path{Check: v1alpha1.CheckService, Pod: "b"}
	port := Path{Check: v1alpha1.CheckPodPorts, Pod: "b", Port: 80}

	for name, tt := range map[string]struct {
		results results
		want    string
	}{
		"a policy isolates one pod": {results{a: errBroken, b: nil}, ""},
		"all sample pods are gone":  {results{}, ""},
		"the remaining one fails":   {results{b: errBroken}, "broken"},
		"one port is closed":        {results{a: nil, b: nil, port: errBroken}, "broken"},
	} {
		t.Run(name, func(t *testing.T) { expectError(t, tt.results.firstBroken([]Path{a, b, port}), tt.want) })
	}
}

// fakeRuntime has one image.
type fakeRuntime struct {
	pull    error
	resolve error // of a tag
	running []cri.Sandbox
}

func (*fakeRuntime) Images(context.Context) (map[string][]string, error) {
	return map[string][]string{"example.com": {"example.com/a@sha256:0"}}, nil
}

func (r *fakeRuntime) Pull(_ context.Context, image string) error {
	if strings.Contains(image, "@") {
		return r.pull
	}

	return r.resolve
}

func (r *fakeRuntime) Sandboxes(context.Context, func(string) bool) ([]cri.Sandbox, error) {
	return r.running, nil
}

func TestPullChecks(t *testing.T) {
	for _, tt := range []struct {
		before error
		after  error
		want   string
	}{
		{nil, errBroken, "broken"},
		{nil, cri.ErrDenied, "denied"},
		{nil, cri.ErrRateLimited, ""},
		{cri.ErrDenied, cri.ErrDenied, ""},
		{cri.ErrDenied, errBroken, "broken"},
		{errBroken, nil, "cannot be used"},
	} {
		runtime := &fakeRuntime{pull: tt.before}
		checks := pullChecks(runtime, surveyRegistries(t.Context(), runtime))

		runtime.pull = tt.after
		expectError(t, checks[0].Run(t.Context(), true), tt.want)
	}
}

func TestNodeDNS(t *testing.T) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	must.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })

	var code atomic.Int32

	answer := func(w dns.ResponseWriter, query *dns.Msg) {
		_ = w.WriteMsg(new(dns.Msg).SetRcode(query, int(code.Load())))
	}
	go func() { _ = dns.ActivateAndServe(nil, conn, dns.HandlerFunc(answer)) }()

	_, port, _ := net.SplitHostPort(conn.LocalAddr().String())
	r := resolvers{root: t.TempDir(), port: port}
	write(t, r.root, files{hostResolver: "nameserver 127.0.0.1"})

	resolving := r.check(r.survey(t.Context()))
	expectError(t, resolving.Run(t.Context(), true), "")

	const nsswitch = "/etc/nsswitch.conf"

	must.NoError(t, os.Mkdir(r.root+nsswitch, 0o700))
	expectError(t, resolving.Run(t.Context(), true), nsswitch)
	must.NoError(t, os.Remove(r.root+nsswitch))

	for sources, want := range map[string]string{"files dns": "", "resolve": "", "files mdns4 # dns": "neither dns"} {
		write(t, r.root, files{nsswitch: "hosts: " + sources + "\nnetworks: dns\n"})
		expectError(t, resolving.Run(t.Context(), true), want)
		must.NoError(t, os.Remove(r.root+nsswitch))
	}

	code.Store(dns.RcodeServerFailure)
	expectError(t, resolving.Run(t.Context(), true), "SERVFAIL")

	refusing := r.check(r.survey(t.Context()))
	expectError(t, refusing.Run(t.Context(), true), "")

	write(t, r.root, files{hostResolver: ""})
	expectError(t, refusing.Run(t.Context(), true), "no name server is configured")
}

func TestPodWatch(t *testing.T) {
	type history = []v1alpha1.ObservedPod

	connect := func(_ context.Context, address string) error {
		return map[string]error{"dropped": netprobe.ErrDropped, "refused": errBroken}[address]
	}

	for name, tt := range map[string]struct {
		history history
		want    string
	}{
		"stays Ready":               {history{{Ready: true}, {Ready: true}}, ""},
		"turns NotReady":            {history{{Ready: true}, {}, {}}, "no longer Ready"},
		"was NotReady":              {history{{}, {}}, ""},
		"is replaced":               {history{{Ready: true}, {UID: "other"}}, ""},
		"has flapped before":        {history{{Ready: true, Unsteady: true}, {ProbeAddress: "refused"}}, ""},
		"begins to flap":            {history{{Ready: true}, {}, {Ready: true}, {}}, ""},
		"begins to crash":           {history{{Ready: true, Settled: true}, {}, {Ready: true}, {}}, "no longer Ready"},
		"is unreachable everywhere": {history{{Ready: true}, {FailsElsewhere: true, ProbeAddress: "dropped"}}, "no answer"},
		"fails everywhere":          {history{{Ready: true}, {FailsElsewhere: true}}, ""},
		"its probe is barred":       {history{{Ready: true}, {Ready: true, ProbeAddress: "refused"}}, "cannot be probed"},
		"flaps, and is unreachable": {history{{Ready: true, Unsteady: true}, {ProbeAddress: "dropped"}}, "no answer"},
		"was isolated":              {history{{Ready: true, Connection: "Failed"}, {Ready: true, Connection: "Failed"}}, ""},
		"becomes isolated":          {history{{Ready: true, Connection: "Passed"}, {Ready: true, Connection: "Failed"}}, "another node"},
	} {
		t.Run(name, func(t *testing.T) {
			watch := newPodWatch(&v1alpha1.Observation{Pods: tt.history[:1]}, connect)

			var problem error
			for _, pod := range tt.history[1:] {
				_, problem = watch.firstBroken(t.Context(), &v1alpha1.Observation{Pods: history{pod}})
			}

			expectError(t, problem, tt.want)
		})
	}
}

// fixedObserver is unreachable if its answer is nil.
type fixedObserver struct {
	Controller
	answer *v1alpha1.Observation
}

func (o fixedObserver) Observe(ctx context.Context, _ v1alpha1.ObservationRequest) (*v1alpha1.Observation, error) {
	if o.answer == nil {
		<-ctx.Done()
	}

	return o.answer, ctx.Err()
}

func newOutside(observer Controller, before *v1alpha1.Observation) *outside {
	o := Checker{Controller: observer, Now: time.Now}.outside(before, v1alpha1.ClusterDNS{})
	o.runtime = &fakeRuntime{}

	return o
}

func TestOutside(t *testing.T) {
	before := &v1alpha1.Observation{Logs: "Passed", DNSQuery: "Passed", Pods: []v1alpha1.ObservedPod{{Ready: true, ProbeSeconds: 30}}}
	broken := &v1alpha1.Observation{Logs: "Failed", DNSQuery: "Failed", Pods: []v1alpha1.ObservedPod{{}}}

	for name, tt := range map[string]struct {
		after *v1alpha1.Observation
		want  string
	}{
		"healthy":       {before, ""},
		"no controller": {nil, "pods: not confirmed.*\n.*logs: not confirmed"},
		"broken":        {broken, "no longer Ready\n.*kubectl logs"},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := newOutside(fixedObserver{answer: tt.after}, before)
			checks := o.checks(30 * time.Second)

			for start := time.Now(); time.Since(start) < 30*time.Second; {
				if checks[0].Run(t.Context(), true) == nil {
					t.Fatalf("%s: passed before a probe could fail", name)
				}
			}

			expectError(t, errors.Join(health.RunAll(t.Context(), checks, true)...), tt.want)

			if got := o.isDNSDown(t.Context()); got != (tt.after == broken) {
				t.Errorf("%s: DNS is down: %t", name, got)
			}
		})
	}
}

func TestPullChecks_needTagsOnlyIfTheyHaveWorked(t *testing.T) {
	for before, want := range map[error]string{cri.ErrUnknownImage: "broken", cri.ErrDenied: "broken", errBroken: ""} {
		runtime := &fakeRuntime{resolve: before}
		checks := pullChecks(runtime, surveyRegistries(t.Context(), runtime))
		expectError(t, checks[0].Run(t.Context(), true), "")

		runtime.resolve = errBroken
		expectError(t, checks[0].Run(t.Context(), true), want)
	}
}

func TestNetworkPolicy_excusesOnlyThePodsForWhichItIsNew(t *testing.T) {
	type hashes = map[string]string

	before := &v1alpha1.Observation{
		Pods:            []v1alpha1.ObservedPod{{UID: "a", Ready: true}, {UID: "b", Ready: true}},
		NetworkPolicies: hashes{"a": "1"},
	}

	for _, tt := range []struct {
		policies     hashes
		probeAddress string
		wantService  string
		wantPods     string
	}{
		{hashes{"a": "1"}, "", "network", "no longer Ready"},
		{hashes{"a": "2"}, "", "network", "no longer Ready"},
		{hashes{"a": "2", "b": "2"}, "", "cannot be used", "cannot be used"},
		{hashes{"a": "2", "b": "2"}, "dropped", "cannot be used", "no answer"},
		{nil, "", "network", "not confirmed"}, // the controller is unreachable
	} {
		synctest.Test(t, func(t *testing.T) {
			var after *v1alpha1.Observation
			if tt.policies != nil {
				pods := []v1alpha1.ObservedPod{{UID: "a", ProbeAddress: tt.probeAddress}, {UID: "b"}}
				after = &v1alpha1.Observation{Pods: pods, NetworkPolicies: tt.policies}
			}

			o := newOutside(fixedObserver{answer: after}, before)
			o.connect = func(context.Context, string) error { return netprobe.ErrDropped }

			runtime := new(fakeRuntime)
			n := &network{runtime: runtime, service: "127.0.0.1:443", haveNewPolicies: o.haveNewPolicies}

			for _, uid := range []string{"a", "b"} {
				runtime.running = append(runtime.running, cri.Sandbox{UID: uid, IP: "127.0.0.1", Process: t.TempDir()})
				n.before.Paths = append(n.before.Paths, Path{Check: v1alpha1.CheckService, From: fromRunningPod, Pod: uid})
			}

			expectError(t, runAll(t, n.checks()), tt.wantService)
			expectError(t, o.podsCheck(0)(t.Context()), tt.wantPods)
		})
	}
}

func TestPodLogs_needNewConnectionsIfTheyHaveWorked(t *testing.T) {
	after := &v1alpha1.Observation{Logs: "Passed", Kubelet: "Failed"}

	for before, want := range map[v1alpha1.Outcome]string{"Passed": "no longer connect", "Failed": ""} {
		o := newOutside(fixedObserver{answer: after}, &v1alpha1.Observation{Kubelet: before})
		expectError(t, o.checkLogs(t.Context()), want)
	}
}

func TestNetworkPolicy_thatBreaksNothingChangesNothing(t *testing.T) {
	pods := []v1alpha1.ObservedPod{{UID: "a", Ready: true}}
	after := fixedObserver{answer: &v1alpha1.Observation{Pods: pods, NetworkPolicies: map[string]string{"a": "1"}}}

	expectError(t, newOutside(after, &v1alpha1.Observation{Pods: pods}).podsCheck(0)(t.Context()), "")

	if newOutside(after, nil).haveNewPolicies(t.Context(), []string{"a"}) {
		t.Error("without a baseline, a policy counts as new")
	}
}
