package kubernetes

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
	"github.com/tlspu/keel/test/support/kubetest"
)

const (
	observerPods = "/api/v1/namespaces/default/pods"
	// podTimeout is how long a working node may take to serve a page from a new pod, on a busy machine.
	podTimeout = 45 * time.Second
	// observerPause keeps the observer from taking the CPU from what it observes.
	observerPause = 8 * time.Second
)

// webServer serves a page, and under relayPath that of the Service of the residents, which it finds by DNS.
const (
	relayPath = "/cgi-bin/relay"
	webServer = `echo served >/index.html; mkdir -p /cgi-bin
printf '#!/bin/sh\necho\ntimeout 3 wget -qO- http://resident/ 2>&1\n' >/cgi-bin/relay; chmod +x /cgi-bin/relay
trap exit TERM # or a reboot waits 90 s for it
httpd -f -p 8080 -h / & wait`
)

// startResidents keeps a pod on each node, behind a Service. From then on, the observer uses all that a
// workload needs: an old and a new pod, a pull, DNS, a Service and logs.
func (f *fixture) startResidents(t testing.TB) {
	t.Helper()

	f.Kubectl(t, fmt.Sprintf(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: resident}
spec:
  selector: {matchLabels: {app: resident}}
  template:
    metadata: {labels: {app: resident}}
    spec:
      terminationGracePeriodSeconds: 0
      tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]
      containers:
        - name: web
          image: %s
          command: [sh, -c, %q]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 3, timeoutSeconds: 3}
---
apiVersion: v1
kind: Service
metadata: {name: resident}
spec: {selector: {app: resident}, ports: [{port: 80, targetPort: 8080}]}
`, kubetest.RegistryImage, webServer), "apply", "-f", "-")
	f.run(t, "kubectl rollout status daemonset resident")

	f.hasResidents = true
}

// usePods uses a new pod, and the resident of its node.
func (f *fixture) usePods(ctx context.Context, fresh corev1.Pod) error {
	if !f.hasResidents {
		return f.requestPage(ctx, fresh.Status.PodIP, "/")
	}

	var residents corev1.PodList

	query := "?labelSelector=app%3Dresident&fieldSelector=spec.nodeName%3D" + fresh.Spec.NodeName
	if err := f.Do(ctx, f.Admin(), http.MethodGet, observerPods+query, nil, &residents); err != nil {
		return err
	}
	if len(residents.Items) == 0 {
		return errors.New("it has no resident")
	}

	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()

	for _, pod := range append(residents.Items, fresh) {
		if statuses := pod.Status.ContainerStatuses; len(statuses) == 0 || !statuses[0].Ready {
			return fmt.Errorf("pod %s is not Ready: %v", pod.Name, statuses)
		}

		if err := f.requestPage(ctx, pod.Status.PodIP, relayPath); err != nil {
			return fmt.Errorf("pod %s: %w", pod.Name, err)
		}
	}

	// Unlike logs, kubectl exec needs a new connection.
	kubelet, err := f.Switch.DialContext(ctx, "tcp", fresh.Status.HostIP+":10250")
	if err != nil {
		return err
	}
	defer func() { _ = kubelet.Close() }()

	return f.Do(ctx, f.Admin(), http.MethodGet, observerPods+"/"+fresh.Name+"/log", nil, nil)
}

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
				Command: []string{"sh", "-c", webServer},
			}},
		},
	}

	if f.hasResidents {
		pod.Spec.Containers[0].Image = kubetest.RegistryImage
		pod.Spec.Containers[0].ImagePullPolicy = corev1.PullAlways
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
			problem = f.usePods(ctx, pod)
		}

		return problem == nil, nil
	})
	if errors.Is(err, wait.ErrTimeout) {
		return problem
	}

	return err
}

func (f *fixture) requestPage(ctx context.Context, ip, path string) error {
	transport := &http.Transport{DialContext: f.Switch.DialContext, DisableKeepAlives: true}
	client := http.Client{Transport: transport, Timeout: 5 * time.Second}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+ip+":8080"+path, nil)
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
// the image of the observer and of all sandboxes, which no registry has under that name.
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
