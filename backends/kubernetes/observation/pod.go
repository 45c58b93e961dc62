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
	// flapWindow is how long a pod is considered unsteady after it has become Ready again.
	flapWindow = 5 * time.Minute
	// recoveryTime is how long a pod may take to become Ready after its container has started, or after its node has
	// rolled back.
	recoveryTime = 30 * time.Second
	// minAge is how long a pod must have existed before its failure can roll an update back.
	minAge = 5 * time.Minute
)

// isYoung reports whether a pod is too new to say anything about an update. New pods often fail for reasons of their
// own, and a tenant could otherwise halt a rollout by starting a pod that closes its port. A static pod is never young,
// because every edit of its manifest recreates the pod.
func isYoung(pod *corev1.Pod, now time.Time) bool {
	return now.Sub(pod.CreationTimestamp.Time) < minAge && !isStatic(pod)
}

// keepsRunning reports whether a pod is expected to keep running. That is not so for a pod that is meant to finish,
// such as that of a Job, or for a pod that has ended or is being deleted.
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

// hasFailedWith reports whether other may have failed for the same reason as pod: other is not
// Ready, and lost its readiness at about the same time as pod, or later.
func hasFailedWith(pod, other *corev1.Pod) bool {
	failed, _ := readySince(pod)
	since, ready := readySince(other)

	return !ready && failed.Sub(since) < 2*recoveryTime
}

func hasSettled(pod *corev1.Pod, now time.Time) bool {
	since, ready := readySince(pod)
	return ready && now.Sub(since) >= flapWindow
}

// flapsSince returns how far back to look for pods that fail and recover by themselves, whose
// failures say little about an update. That is flapWindow before now, but no earlier than
// recoveryTime after the node's last rollback: a pod that the rollback repaired did not recover by
// itself.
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

// hasRecovered reports whether a pod seems to have failed or recovered after the given time, as
// opposed to starting for the first time. Its readiness must have changed since then, and a
// container must have restarted or have been running for longer than recoveryTime before that
// change.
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

// probeAddress returns the IP:PORT of the pod's first readiness or liveness probe that connects to
// the pod itself, or "".
func probeAddress(pod *corev1.Pod) string {
	// A pod on the host's network may also use a loopback address. If such a pod is static, it may
	// use any address, because its author already has root on the node.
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

// ProbeTarget returns the HOST:PORT to which the kubelet sends a container's probe. It returns "" if the probe is nil
// or does not use the network.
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
