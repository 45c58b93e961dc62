package checkpod

import (
	"context"
	"io"
	"net/http"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"

	"github.com/tlspu/keel/api/v1alpha1"
)

// execTimeout is as generous as StartTimeout. A check Pod requests no CPU, so on a busy node its processes start slowly,
// and a timeout counts against the update.
const execTimeout = StartTimeout

// An Executor runs a command in a check Pod in the same way as kubectl exec. This tests the whole path from the API
// server through the kubelet to the streaming server of the container runtime.
type Executor struct {
	Config *rest.Config
	// Core is a client of the core API group.
	Core rest.Interface
}

// Exec runs "keel version" in a check Pod and returns whether that worked. The outcome is empty if the API server
// refuses the request, for example because a policy forbids exec.
func (e Executor) Exec(ctx context.Context, pod *corev1.Pod) v1alpha1.Outcome {
	ctx, cancel := context.WithTimeout(ctx, execTimeout)
	defer cancel()

	options := &corev1.PodExecOptions{Container: listenContainer, Command: []string{"/usr/bin/keel", "version"}, Stdout: true}
	request := e.Core.Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("exec")
	url := request.VersionedParams(options, scheme.ParameterCodec).URL()

	var detector refusalDetector

	config := rest.CopyConfig(e.Config)
	config.Wrap(detector.wrap)

	session, err := remotecommand.NewSPDYExecutor(config, http.MethodPost, url)
	if err == nil {
		err = session.StreamWithContext(ctx, remotecommand.StreamOptions{Stdout: io.Discard})
	}

	switch {
	case err == nil:
		return v1alpha1.OutcomePassed
	case detector.isRefused:
		return ""
	default:
		return v1alpha1.OutcomeFailed
	}
}

// A refusalDetector is an http.RoundTripper that records whether the API server refused the last request. It is needed
// because the errors of package remotecommand do not include the HTTP status.
type refusalDetector struct {
	next      http.RoundTripper
	isRefused bool
}

func (d *refusalDetector) wrap(next http.RoundTripper) http.RoundTripper {
	d.next = next
	return d
}

func (d *refusalDetector) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := d.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}

	isClientError := response.StatusCode >= http.StatusBadRequest && response.StatusCode < http.StatusInternalServerError
	isFromAPIServer := response.Header.Get("Content-Type") == "application/json" // a kubelet answers in plain text
	d.isRefused = isClientError && isFromAPIServer

	return response, nil
}
