package observation

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/tlspu/keel/api/v1alpha1"
)

const (
	// flapWindow is how long a pod counts as unsteady after it has recovered.
	flapWindow = 5 * time.Minute
	// recoveryTime is how long a pod may take to become Ready, once its container runs or its node is restored.
	recoveryTime = 30 * time.Second
)

// keepsRunning reports whether a pod is neither meant to finish nor being replaced.
func keepsRunning(pod *corev1.Pod) bool {
	return pod.Spec.RestartPolicy == corev1.RestartPolicyAlways && pod.DeletionTimestamp == nil && !hasEnded(pod)
}

func hasEnded(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// readySince returns when the readiness of a pod last changed, and whether it is Ready.
func readySince(pod *corev1.Pod) (time.Time, bool) {
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodReady {
			return c.LastTransitionTime.Time, c.Status == corev1.ConditionTrue
		}
	}

	return time.Time{}, false
}

func isReady(pod *corev1.Pod) bool {
	_, ready := readySince(pod)
	return ready
}

// hasFailedWith reports whether another pod has stopped being Ready at about the same time, or later.
func hasFailedWith(pod, other *corev1.Pod) bool {
	failed, _ := readySince(pod)
	since, ready := readySince(other)

	return !ready && failed.Sub(since) < 2*recoveryTime
}

func hasSettled(pod *corev1.Pod, now time.Time) bool {
	since, ready := readySince(pod)
	return ready && now.Sub(since) >= flapWindow
}

// flapsSince returns from when on a pod's recovery is a sign that it flaps. One that a rollback has brought back
// is the best sample for the next attempt.
func flapsSince(state *v1alpha1.NodeState, now time.Time) time.Time {
	times := []time.Time{now.Add(-flapWindow)}

	for _, report := range state.Status.Rollouts {
		for _, record := range report.History {
			if record.Phase != v1alpha1.PhaseUpdated {
				times = append(times, record.Time.Add(recoveryTime))
			}
		}
	}

	return slices.MaxFunc(times, time.Time.Compare)
}

// hasRecovered reports whether a pod has become Ready after a time, and probably not for the first time.
func hasRecovered(pod *corev1.Pod, after time.Time) bool {
	since, _ := readySince(pod)

	return since.After(after) && slices.ContainsFunc(pod.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool {
		running := c.State.Running
		return c.RestartCount > 0 || (running != nil && since.Sub(running.StartedAt.Time) > recoveryTime)
	})
}

func describe(pod *corev1.Pod, flapsSince time.Time) v1alpha1.ObservedPod {
	p := v1alpha1.ObservedPod{
		UID:          pod.UID,
		Ready:        isReady(pod),
		Unsteady:     hasRecovered(pod, flapsSince),
		ProbeAddress: probeAddress(pod),
	}

	if isStatic(pod) {
		p.UID = types.UID(pod.Namespace + "/" + pod.Name)
	}

	for _, c := range pod.Spec.Containers {
		if probe := c.ReadinessProbe; probe != nil {
			p.ProbeSeconds = max(p.ProbeSeconds, max(probe.PeriodSeconds, probe.TimeoutSeconds)*probe.FailureThreshold)
		}
	}

	return p
}

// probeAddress returns the first address of the pod itself that a readiness or liveness probe connects to, or "".
// Only a static pod may name any address of its node, because its author is root there.
func probeAddress(pod *corev1.Pod) string {
	for _, c := range pod.Spec.Containers {
		for _, probe := range []*corev1.Probe{c.ReadinessProbe, c.LivenessProbe} {
			target, err := netip.ParseAddrPort(ProbeTarget(c, probe, pod.Status.PodIP))
			isOnNode := pod.Spec.HostNetwork && (target.Addr().IsLoopback() || isStatic(pod))

			if err == nil && (isOnNode || target.Addr().String() == pod.Status.PodIP) {
				return target.String()
			}
		}
	}

	return ""
}

func isStatic(pod *corev1.Pod) bool { return pod.Annotations[corev1.MirrorPodAnnotationKey] != "" }

// ProbeTarget returns the HOST:PORT to which the kubelet sends a probe of a container, or "". probe may be nil.
func ProbeTarget(c corev1.Container, probe *corev1.Probe, podIP string) string {
	var host string
	var port intstr.IntOrString

	switch {
	case probe == nil:
	case probe.HTTPGet != nil:
		host = probe.HTTPGet.Host
		port = probe.HTTPGet.Port
	case probe.TCPSocket != nil:
		host = probe.TCPSocket.Host
		port = probe.TCPSocket.Port
	case probe.GRPC != nil:
		port = intstr.FromInt32(probe.GRPC.Port)
	}

	for _, named := range c.Ports {
		if port.Type == intstr.String && named.Name == port.StrVal {
			port = intstr.FromInt32(named.ContainerPort)
		}
	}

	if port.IntVal == 0 {
		return ""
	}

	return net.JoinHostPort(cmp.Or(host, podIP), port.String())
}
