package kubemanifests

import (
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

const (
	spot      = "5spot-system"
	kataAgent = "keel-kata-agent"
	spotAgent = "5spot-kata-config-agent"
	reclaim   = "5spot-reclaim-agent"
	nodes     = "/api/v1/nodes/"
)

var deployedKata sync.Once

// deployKata applies deploy/kubernetes/kata and waits until its policies are active.
func deployKata(t *testing.T) *kubetest.Server {
	t.Helper()
	readManifests(t)
	s := kubetest.Shared(t)
	deployedKata.Do(func() {
		s.Kubectl(t, "", "apply", "-f", "kata/namespace.yaml")
		s.Kubectl(t, "", "apply", "-k", "kata")
		for _, account := range []string{"default", spotAgent, reclaim} {
			s.ServiceAccount(t, spot, account)
		}
		s.Kubectl(t, "", "create", "clusterrolebinding", "5spot-agents", "--clusterrole="+kataAgent, "--serviceaccount="+spot+":"+spotAgent, "--serviceaccount="+spot+":"+reclaim)
		c := kataClient(t, s, kataAgent, "kata-works")
		await.Until(t, "the policies work", func() bool {
			node := s.Do(t.Context(), c, http.MethodPatch, nodes+"kata-works?dryRun=All", withLabels(object{"a": "b"}), nil)
			pod := s.Do(t.Context(), s.Admin(), http.MethodPost, spotPods+"?dryRun=All", &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Name: "x"},
				Spec:       corev1.PodSpec{HostIPC: true, ServiceAccountName: kataAgent, Containers: []corev1.Container{{Name: "x", Image: "x"}}},
			}, nil)
			return node != nil && strings.Contains(node.Error(), "only its own label") && pod != nil && strings.Contains(pod.Error(), "hostIPC")
		})
	})
	return s
}

const spotPods = "/api/v1/namespaces/" + spot + "/pods"

// kataClient creates a node and returns a client with the token of a pod on it.
func kataClient(t *testing.T, s *kubetest.Server, account, node string) *rest.Config {
	t.Helper()
	s.Node(t, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node, Labels: map[string]string{kata.Label: kata.Enabled}, Annotations: map[string]string{kata.RefAnnotation: "{}"}}})
	return s.WithToken(s.NodeToken(t, spot, account, node))
}

func withLabels(l object) object      { return object{"metadata": object{"labels": l}} }
func withAnnotations(a object) object { return object{"metadata": object{"annotations": a}} }

func TestKata_leastPrivilege(t *testing.T) {
	s := deployKata(t)
	c := kataClient(t, s, kataAgent, "kata-rbac")
	s.Kubectl(t, "", "create", "secret", "generic", "rbac", "-n", spot, "--from-literal=a=b")
	s.Kubectl(t, "", "create", "configmap", "rbac", "-n", spot, "--from-literal=a=b")
	const core, data = "/api/v1", "/api/v1/namespaces/" + spot
	own := "?fieldSelector=metadata.name%3D"
	for _, tt := range []struct {
		method, path string
		body         any
		want         int
	}{
		{http.MethodGet, nodes + "kata-rbac", nil, 0},
		{http.MethodGet, core + "/nodes" + own + "kata-rbac", nil, 0},
		{http.MethodGet, core + "/nodes" + own + "kata-rbac&watch=true&timeoutSeconds=1", nil, 0},
		{http.MethodGet, core + "/nodes" + own + "kata-rbac", nil, 0},
		{http.MethodPatch, nodes + "kata-rbac", withAnnotations(object{kata.AppliedAnnotation: kata.Absent}), 0},
		{http.MethodGet, data + "/secrets/rbac", nil, 0},
		{http.MethodGet, data + "/configmaps/rbac", nil, 0},
		{http.MethodPost, core + "/namespaces/default/events", event("kata-rbac"), 0},
		{http.MethodPatch, core + "/namespaces/default/events/kata-rbac", object{"count": 2}, 0},

		{http.MethodPatch, nodes + "kata-rbac/status", object{}, 403},
		{http.MethodPut, nodes + "kata-rbac", object{}, 403},
		{http.MethodDelete, nodes + "kata-rbac", nil, 403},
		{http.MethodPost, core + "/nodes", object{"metadata": object{"name": "made"}}, 403},
		{http.MethodGet, data + "/secrets", nil, 403},
		{http.MethodGet, data + "/secrets" + own + "rbac", nil, 403},
		{http.MethodGet, data + "/secrets" + own + "rbac&watch=true&timeoutSeconds=1", nil, 403},
		{http.MethodGet, data + "/secrets?watch=true&timeoutSeconds=1", nil, 403},
		{http.MethodGet, data + "/configmaps", nil, 403},
		{http.MethodGet, data + "/configmaps?watch=true&timeoutSeconds=1", nil, 403},
		{http.MethodPatch, data + "/configmaps/rbac", object{"data": object{"a": "c"}}, 403},
		{http.MethodDelete, data + "/secrets/rbac", nil, 403},
		{http.MethodGet, core + "/secrets", nil, 403},
		{http.MethodGet, core + "/namespaces/default/secrets/x", nil, 403},
		{http.MethodGet, core + "/namespaces/kube-system/configmaps/x", nil, 403},
		{http.MethodGet, core + "/namespaces/" + spot, nil, 403},
		{http.MethodPost, data + "/pods", object{"metadata": object{"name": "made"}}, 403},
		{http.MethodPost, data + "/serviceaccounts/" + kataAgent + "/token", object{}, 403},
		{http.MethodPost, data + "/events", event("kata-rbac"), 403},
		{http.MethodGet, core + "/namespaces/default/events", nil, 403},
	} {
		if err := s.Do(t.Context(), c, tt.method, tt.path, tt.body, nil); code(err) != tt.want {
			t.Errorf("%s %s: %v, want %d", tt.method, tt.path, err, tt.want)
		}
	}
}

// An agent changes only its own keys of its own Node, and never the reference.
func TestKata_nodePolicy(t *testing.T) {
	s := deployKata(t)
	clients := map[string]*rest.Config{"an administrator": s.Admin()}
	for _, account := range []string{kataAgent, spotAgent, reclaim} {
		clients[account] = kataClient(t, s, account, "of-"+account)
	}
	var request struct{ Status struct{ Token string } }
	if err := s.Do(t.Context(), s.Admin(), http.MethodPost, "/api/v1/namespaces/"+spot+"/serviceaccounts/"+kataAgent+"/token", object{"spec": object{}}, &request); err != nil {
		t.Fatal(err)
	}
	clients["not bound to a node"] = s.WithToken(request.Status.Token)

	const ref, foreign, set, only = "only the controller may change", "of no other node", "may remove this label, and not set it", "only its own label and annotations"
	applied := withAnnotations(object{kata.AppliedAnnotation: kata.Absent})
	restarted := withAnnotations(object{kata.RestartedAnnotation: "{}"})
	for _, tt := range []struct {
		name, who, node string // node is named after the account that runs on it
		body            object
		want            string
	}{
		{"applied", kataAgent, kataAgent, applied, ""},
		{"restarted", kataAgent, kataAgent, restarted, ""},
		{"the end of a tear-down", kataAgent, kataAgent, object{"metadata": object{
			"labels": object{kata.Label: nil}, "annotations": object{kata.AppliedAnnotation: nil, kata.RestartedAnnotation: nil},
		}}, ""},
		{"the label again", kataAgent, kataAgent, withLabels(object{kata.Label: kata.Enabled}), set},
		{"another value of the label", spotAgent, spotAgent, withLabels(object{kata.Label: "x"}), set},
		{"a changed reference", kataAgent, kataAgent, withAnnotations(object{kata.RefAnnotation: `{"a":1}`}), ref},
		{"a removed reference", kataAgent, kataAgent, withAnnotations(object{kata.RefAnnotation: nil}), ref},
		{"another label", kataAgent, kataAgent, withLabels(object{"a": "b"}), only},
		{"another annotation", kataAgent, kataAgent, withAnnotations(object{"a": "b"}), only},
		{"a taint", kataAgent, kataAgent, object{"spec": object{"taints": []object{{"key": "a", "effect": "NoExecute"}}}}, only},
		{"a cordon", kataAgent, kataAgent, object{"spec": object{"unschedulable": true}}, only},
		{"a finalizer", kataAgent, kataAgent, object{"metadata": object{"finalizers": []string{"a.b/c"}}}, only},
		{"an owner", kataAgent, kataAgent, object{"metadata": object{"ownerReferences": []object{{"apiVersion": "v1", "kind": "Node", "name": "x", "uid": "x"}}}}, only},

		{"applied of another node", kataAgent, reclaim, applied, foreign},
		{"restarted of another node", kataAgent, reclaim, restarted, foreign},
		{"the label of another node", kataAgent, reclaim, withLabels(object{kata.Label: nil}), foreign},
		{"a cordon of another node", kataAgent, reclaim, object{"spec": object{"unschedulable": true}}, only},
		{"applied without a node", "not bound to a node", kataAgent, applied, foreign},

		{"applied by 5-Spot", spotAgent, spotAgent, applied, ""},
		{"the label removed by 5-Spot", spotAgent, spotAgent, withLabels(object{kata.Label: nil}), ""},
		{"another annotation by 5-Spot", reclaim, reclaim, withAnnotations(object{"a": "b"}), ""},
		{"another node by 5-Spot", spotAgent, reclaim, applied, foreign},
		{"the reference by 5-Spot", spotAgent, spotAgent, withAnnotations(object{kata.RefAnnotation: nil}), ref},
		{"the owner of the reference by 5-Spot", spotAgent, reclaim, withAnnotations(object{"keel.tlspu.io/kata-config-owner": "KataConfig x"}), ref},
		{"the reference by the other agent", reclaim, reclaim, withAnnotations(object{kata.RefAnnotation: "x"}), ref},

		{"everything by a controller", "an administrator", kataAgent, object{
			"metadata": object{"labels": object{kata.Label: kata.Enabled}, "annotations": object{kata.RefAnnotation: "x", kata.AppliedAnnotation: "x"}},
			"spec":     object{"unschedulable": true},
		}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			err := s.Do(t.Context(), clients[tt.who], http.MethodPatch, nodes+"of-"+tt.node, tt.body, nil)
			if tt.want == "" && err != nil {
				t.Error(err)
			} else if tt.want != "" {
				expectRejected(t, err, http.StatusForbidden, tt.want)
			}
		})
	}
}

// The policy stays within the server's cost budget with far more annotations than Nodes
// have.
func TestKata_nodeWithManyAnnotations(t *testing.T) {
	s := deployKata(t)
	c := kataClient(t, s, kataAgent, "kata-many")
	many := object{}
	for i := range 2000 {
		many[strconv.Itoa(i)] = ""
	}
	if err := s.Do(t.Context(), s.Admin(), http.MethodPatch, nodes+"kata-many", withAnnotations(many), nil); err != nil {
		t.Fatal(err)
	}
	if err := s.Do(t.Context(), c, http.MethodPatch, nodes+"kata-many", withAnnotations(object{kata.AppliedAnnotation: kata.Absent}), nil); err != nil {
		t.Error(err)
	}
}

// The manifests use the keys of the contract, and no others.
func TestKata_keysAreThoseOfTheContract(t *testing.T) {
	known := []string{kata.Label, kata.RefAnnotation}
	for file, want := range map[string][]string{"node-policy.yaml": known, "agent.yaml": known[:1]} {
		text, err := os.ReadFile("kata/" + file)
		if err != nil {
			t.Fatal(err)
		}
		got := regexp.MustCompile(`5spot\.finos\.org/[a-z-]+`).FindAllString(string(text), -1)
		slices.Sort(got)
		if diff := cmp.Diff(want, slices.Compact(got)); diff != "" {
			t.Errorf("%s (-contract +file):\n%s", file, diff)
		}
	}
	for _, key := range []string{kata.RefAnnotation, kata.AppliedAnnotation, kata.RestartedAnnotation} {
		if !strings.HasPrefix(key, kata.Label) {
			t.Errorf("%s does not begin with %s, as node-policy.yaml expects", key, kata.Label)
		}
	}
}

// kataPod returns a pod as the DaemonSet's controller creates it.
func kataPod(t *testing.T, s *kubetest.Server) *corev1.Pod {
	t.Helper()
	var set appsv1.DaemonSet
	if err := s.Do(t.Context(), s.Admin(), http.MethodGet, "/apis/apps/v1/namespaces/"+spot+"/daemonsets/"+kataAgent, nil, &set); err != nil {
		t.Fatal(err)
	}
	pod := &corev1.Pod{ObjectMeta: set.Spec.Template.ObjectMeta, Spec: set.Spec.Template.Spec}
	pod.GenerateName, pod.Spec.NodeName = kataAgent+"-", "kata-pods"
	return pod
}

// The policy admits the pods of our DaemonSet and those of 5-Spot, and no variation of
// them.
func TestKata_podPolicy(t *testing.T) {
	s := deployKata(t)
	volume := func(path string) corev1.Volume {
		return corev1.Volume{Name: "more", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}}
	}
	plain := func(p *corev1.Pod) {
		p.Spec = corev1.PodSpec{ServiceAccountName: "default", Containers: []corev1.Container{{Name: "x", Image: "x"}}}
	}
	reclaims := func(p *corev1.Pod) {
		p.Spec.ServiceAccountName, p.Spec.HostNetwork = reclaim, false
		p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Capabilities: &corev1.Capabilities{Add: []corev1.Capability{"NET_ADMIN"}}}
		p.Spec.Containers[0].VolumeMounts = nil
		p.Spec.Volumes = []corev1.Volume{volume("/proc")}
	}
	yes, no, root := true, false, int64(0)
	unconfined := &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeUnconfined}
	for _, tt := range []struct {
		name   string
		change []func(p *corev1.Pod)
		want   string
	}{
		{"our own", nil, ""},
		{"5-Spot's", []func(*corev1.Pod){func(p *corev1.Pod) { p.Spec.ServiceAccountName, p.Spec.HostNetwork = spotAgent, false }}, ""},
		{"5-Spot's for reclaims", []func(*corev1.Pod){reclaims}, ""},
		{"any other", []func(*corev1.Pod){plain}, ""},

		{"5-Spot's with hostNetwork", []func(*corev1.Pod){func(p *corev1.Pod) { p.Spec.ServiceAccountName = spotAgent }}, "hostNetwork"},
		{"other: hostNetwork", []func(*corev1.Pod){plain, func(p *corev1.Pod) { p.Spec.HostNetwork = true }}, "hostNetwork"},
		{"hostIPC", []func(*corev1.Pod){func(p *corev1.Pod) { p.Spec.HostIPC = true }}, "hostIPC"},
		{"the host's root", []func(*corev1.Pod){func(p *corev1.Pod) { p.Spec.Volumes[0].HostPath.Path = "/" }}, "hostPath"},
		{"a directory beside it", []func(*corev1.Pod){func(p *corev1.Pod) { p.Spec.Volumes[0].HostPath.Path = "/etc/k0s.evil" }}, "hostPath"},
		{"a second directory", []func(*corev1.Pod){func(p *corev1.Pod) { p.Spec.Volumes = append(p.Spec.Volumes, volume("/var")) }}, "hostPath"},
		{"without seccomp", []func(*corev1.Pod){func(p *corev1.Pod) { p.Spec.SecurityContext.SeccompProfile = nil }}, "seccompProfile"},
		{"unconfined", []func(*corev1.Pod){func(p *corev1.Pod) { p.Spec.SecurityContext.SeccompProfile = unconfined }}, "seccompProfile"},
		{"an unconfined container", []func(*corev1.Pod){func(p *corev1.Pod) {
			p.Spec.InitContainers = []corev1.Container{{Name: "x", Image: "x", SecurityContext: &corev1.SecurityContext{SeccompProfile: unconfined}}}
		}}, "seccompProfile"},
		{"a writable root", []func(*corev1.Pod){func(p *corev1.Pod) { p.Spec.Containers[0].SecurityContext.ReadOnlyRootFilesystem = &no }}, "privileged"},
		{"a capability", []func(*corev1.Pod){func(p *corev1.Pod) {
			p.Spec.Containers[0].SecurityContext.Capabilities = &corev1.Capabilities{Add: []corev1.Capability{"NET_ADMIN"}}
		}}, "capabilities"},
		{"our own of another account", []func(*corev1.Pod){func(p *corev1.Pod) { p.Spec.ServiceAccountName, p.Spec.HostNetwork = "default", false }}, "hostPID"},

		{"reclaim: privileged", []func(*corev1.Pod){reclaims, func(p *corev1.Pod) {
			p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: &yes, ReadOnlyRootFilesystem: &yes}
		}}, "privileged"},
		{"reclaim: another capability", []func(*corev1.Pod){reclaims, func(p *corev1.Pod) {
			p.Spec.Containers[0].SecurityContext.Capabilities.Add = []corev1.Capability{"NET_ADMIN", "SYS_ADMIN"}
		}}, "capabilities"},
		{"reclaim: /etc/k0s", []func(*corev1.Pod){reclaims, func(p *corev1.Pod) { p.Spec.Volumes[0].HostPath.Path = "/etc/k0s" }}, "hostPath"},

		{"other: hostPID", []func(*corev1.Pod){plain, func(p *corev1.Pod) { p.Spec.HostPID = true }}, "hostPID"},
		{"other: hostPath", []func(*corev1.Pod){plain, func(p *corev1.Pod) { p.Spec.Volumes = []corev1.Volume{volume("/etc/k0s")} }}, "hostPath"},
		{"other: root", []func(*corev1.Pod){plain, func(p *corev1.Pod) { p.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: &root} }}, "runAsUser"},
		{"other: a privileged init container", []func(*corev1.Pod){plain, func(p *corev1.Pod) {
			p.Spec.InitContainers = []corev1.Container{{Name: "i", Image: "x", SecurityContext: &corev1.SecurityContext{Privileged: &yes, ReadOnlyRootFilesystem: &yes}}}
		}}, "privileged"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			pod := kataPod(t, s)
			for _, change := range tt.change {
				change(pod)
			}
			err := s.Do(t.Context(), s.Admin(), http.MethodPost, spotPods+"?dryRun=All", pod, nil)
			if tt.want == "" && err != nil {
				t.Error(err)
			} else if tt.want != "" {
				expectRejected(t, err, http.StatusForbidden, "keel-kata-pod", tt.want)
			}
		})
	}
}

// kubectl debug works with other pods, but not with those of agents.
func TestKata_ephemeralContainers(t *testing.T) {
	s := deployKata(t)
	other := kataPod(t, s)
	other.Spec = corev1.PodSpec{ServiceAccountName: "default", Containers: []corev1.Container{{Name: "x", Image: "x"}}}
	for _, tt := range []struct {
		name string
		pod  *corev1.Pod
		with object
		want string
	}{
		{"an agent", kataPod(t, s), object{}, "ephemeralContainers: "},
		{"an ordinary pod", other, object{}, ""},
		{"a privileged one", other, object{"privileged": true}, "privileged: "},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var pod corev1.Pod
			if err := s.Do(t.Context(), s.Admin(), http.MethodPost, spotPods, tt.pod, &pod); err != nil {
				t.Fatal(err)
			}
			patch := object{"spec": object{"ephemeralContainers": []object{{"name": "debug", "image": "x", "securityContext": tt.with}}}}
			err := s.Do(t.Context(), s.Admin(), http.MethodPatch, spotPods+"/"+pod.Name+"/ephemeralcontainers", patch, nil)
			if tt.want == "" && err != nil {
				t.Error(err)
			} else if tt.want != "" {
				expectRejected(t, err, http.StatusForbidden, tt.want)
			}
		})
	}
}
