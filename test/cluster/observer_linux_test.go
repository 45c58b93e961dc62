package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/kubetest"
)

const (
	observerPods = "/api/v1/namespaces/default/pods"
	// podTimeout is how long a working node may take to serve a page from a new pod, on a busy machine.
	podTimeout = 45 * time.Second
	// observerPause keeps the observer from taking the CPU from what it observes.
	observerPause = 8 * time.Second
)

// servesPage starts a pod on a node, and requests a page from it. It knows nothing of Keel.
func (f *fixture) servesPage(ctx context.Context, n *kubetest.Node) error {
	pod := corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "observer-"},
		Spec: corev1.PodSpec{
			NodeName:                      n.Name,
			AutomountServiceAccountToken:  new(false),
			TerminationGracePeriodSeconds: new(int64(0)),
			Containers: []corev1.Container{{
				Name:    "web",
				Image:   "busybox:stable",
				Command: []string{"sh", "-c", "echo served >/index.html; exec httpd -f -p 8080 -h /"},
			}},
		},
	}
	if err := f.Do(ctx, f.Admin(), http.MethodPost, observerPods, &pod, &pod); err != nil {
		return err
	}

	path := observerPods + "/" + pod.Name
	defer func() { _ = f.Do(context.WithoutCancel(ctx), f.Admin(), http.MethodDelete, path, nil, nil) }()

	var problem error

	err := wait.Poll{Interval: 500 * time.Millisecond, Timeout: podTimeout}.Until(ctx, func() (bool, error) {
		if err := f.Do(ctx, f.Admin(), http.MethodGet, path, nil, &pod); err != nil {
			return false, err
		}

		problem = fmt.Errorf("pod %s is %s: %s", pod.Name, pod.Status.Phase, pod.Status.Message)

		switch {
		case pod.Status.Phase == corev1.PodFailed:
			return false, problem
		case pod.Status.PodIP != "":
			problem = f.requestPage(ctx, pod.Status.PodIP)
		}

		return problem == nil, nil
	})
	if errors.Is(err, wait.ErrTimeout) {
		return problem
	}

	return err
}

func (f *fixture) requestPage(ctx context.Context, ip string) error {
	transport := &http.Transport{DialContext: f.Switch.DialContext, DisableKeepAlives: true}
	client := http.Client{Transport: transport, Timeout: 2 * time.Second}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+ip+":8080/", nil)
	if err != nil {
		return err
	}

	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()

	page, err := io.ReadAll(response.Body)
	if err == nil && string(page) != "served\n" {
		err = fmt.Errorf("got the page %q", page)
	}

	return err
}

// expectRunsPods fails unless a node serves a page from a new pod. A node that has just recovered
// gets a second attempt.
func (f *fixture) expectRunsPods(t *testing.T, n *kubetest.Node) {
	t.Helper()

	// A kubelet deletes this when it collects a container without a log.
	if _, err := os.Lstat(n.Root() + "/bin"); err != nil {
		t.Fatalf("%s is damaged: %v", n.Name, err)
	}

	if f.servesPage(t.Context(), n) == nil {
		return
	}

	if err := f.servesPage(t.Context(), n); err != nil {
		t.Fatalf("%s runs no pods: %v", n.Name, err)
	}
}

// observe keeps starting pods on all nodes. stop returns the names of those on which that has failed.
func (f *fixture) observe(t *testing.T) (stop func() []string) {
	ctx, cancel := context.WithCancel(t.Context())
	outages := make([]string, len(f.Nodes))

	var observers sync.WaitGroup

	for i, n := range f.Nodes {
		observers.Go(func() {
			for ctx.Err() == nil {
				if err := f.servesPage(ctx, n); err != nil && ctx.Err() == nil {
					t.Logf("the observer sees an outage of %s: %v", n.Name, err)
					outages[i] = n.Name
				}

				_ = wait.Sleep(ctx, observerPause) // the loop checks ctx
			}
		})
	}

	t.Cleanup(observers.Wait)

	return func() []string {
		cancel()
		observers.Wait()

		return slices.DeleteFunc(slices.Clone(outages), func(name string) bool { return name == "" })
	}
}

// keepImage runs a critical pod on every node. Otherwise a kubelet under disk pressure would delete
// the image of the observer and of all sandboxes, and there is no registry to pull it from.
func (f *fixture) keepImage(t *testing.T) {
	t.Helper()

	f.Kubectl(t, `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: keep-image, namespace: kube-system}
spec:
  selector: {matchLabels: {app: keep-image}}
  template:
    metadata: {labels: {app: keep-image}}
    spec:
      priorityClassName: system-node-critical
      hostNetwork: true
      terminationGracePeriodSeconds: 0
      tolerations: [{operator: Exists}]
      containers: [{name: sleep, image: "busybox:stable"}]
`, "apply", "-f", "-")
	f.run(t, "kubectl -n kube-system rollout status daemonset keep-image")
}
