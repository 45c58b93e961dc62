package healthcheck

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubelet"
	"github.com/tlspu/keel/backends/kubernetes/observation"
	"github.com/tlspu/keel/core/host"
)

// probeTimeout bounds one request to a static pod.
const probeTimeout = 3 * time.Second

// A manifest is a file from which the kubelet runs a static pod.
type manifest struct {
	// Pod is empty if the file does not hold a valid Pod.
	corev1.Pod
	file string
}

// manifestDir returns the directory of the static pods, or "".
func manifestDir(root string) string {
	settings, err := kubelet.Read(root)
	if errors.Is(err, kubelet.ErrNotRunning) {
		return "/var/lib/rancher/k3s/agent/pod-manifests"
	}

	return settings.StaticPodPath
}

const apiServer = "kube-apiserver"

// components returns the names of the static pods of a control plane, in the order of their dependencies: a component
// may need those before it.
func components() []string {
	return []string{"etcd", apiServer, "kube-controller-manager", "kube-scheduler"}
}

func isComponent(pod string) bool { return slices.Contains(components(), pod) }

// readManifests reads the static pod manifests in dir. The control-plane components come first in the result, sorted by
// their dependencies.
func readManifests(view *host.View, dir string) (manifests []manifest, _ error) {
	files, err := expand(view, []string{dir + "/[^.]*"})
	if err != nil {
		return nil, err
	}

	for _, file := range files {
		if info, err := view.Stat(file); err == nil && info.Size() > maxFileSize { // such as a forgotten backup of etcd
			continue
		}

		text, err := view.Read(file, maxFileSize)
		if err != nil {
			return nil, err
		}

		m := manifest{file: file}
		if yaml.Unmarshal(text, &m.Pod) != nil || m.Kind != "Pod" {
			m.Pod = corev1.Pod{}
		}

		manifests = append(manifests, m)
	}

	rank := func(m manifest) int { return slices.Index(append(components(), m.Name), m.Name) }
	slices.SortStableFunc(manifests, func(a, b manifest) int { return cmp.Compare(rank(a), rank(b)) })

	return manifests, nil
}

// nameOn returns the NAMESPACE/NAME of the pod on a node.
func (m manifest) nameOn(node string) string {
	return cmp.Or(m.Namespace, corev1.NamespaceDefault) + "/" + m.Name + "-" + node
}

// inputs returns the files that the flags of a control-plane component refer to, such as its certificates. It returns
// nil for other pods. The paths are also valid on the host, because distributions mount these files at the same paths
// in the container.
func (m manifest) inputs() (files []string) {
	if !isComponent(m.Name) {
		return nil
	}

	for _, c := range m.Spec.Containers {
		for _, arg := range slices.Concat(c.Command, c.Args) {
			flag, value, _ := strings.Cut(arg, "=")

			if path.IsAbs(value) && !strings.Contains(flag, "-log-") {
				files = append(files, path.Clean(value))
			}
		}
	}

	return files
}

// replacementTime is how long the kubelet may take to notice an edit, and to stop the old pod.
func (m manifest) replacementTime() time.Duration {
	const fileCheckFrequency = 20 * time.Second

	seconds := cmp.Or(m.Spec.TerminationGracePeriodSeconds, new(int64(corev1.DefaultTerminationGracePeriodSeconds)))

	return fileCheckFrequency + time.Duration(*seconds)*time.Second
}

// runProbes runs the HTTP probes of a container that set an explicit host, as the probes of kubeadm do. The agent runs
// them itself, because the kubelet takes up to four minutes to act on a failure, and could report it only through an
// API server, which may be down.
func runProbes(ctx context.Context, c corev1.Container) error {
	for _, probe := range []*corev1.Probe{c.ReadinessProbe, c.LivenessProbe, c.StartupProbe} {
		if probe == nil || probe.HTTPGet == nil || probe.HTTPGet.Host == "" {
			continue
		}

		scheme := strings.ToLower(string(cmp.Or(probe.HTTPGet.Scheme, corev1.URISchemeHTTP)))
		url := scheme + "://" + observation.ProbeTarget(c, probe, "") + "/" + strings.TrimPrefix(probe.HTTPGet.Path, "/")

		if err := get(ctx, url, probe.HTTPGet.HTTPHeaders); err != nil {
			return fmt.Errorf("fails its probe %s: %w", url, kubeclient.StripURL(err))
		}
	}

	return nil
}

// get sends the request of an HTTP probe, and fails on a status of 400 or above. Like the kubelet, it does not verify
// the server's certificate.
func get(ctx context.Context, url string, headers []corev1.HTTPHeader) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}

	for _, header := range headers {
		request.Header.Add(header.Name, header.Value)
	}

	request.Host = request.Header.Get("Host")
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}

	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // only the status matters

	if response.StatusCode >= http.StatusBadRequest {
		return errors.New(response.Status)
	}

	return nil
}
