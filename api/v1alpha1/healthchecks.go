package v1alpha1

import (
	"slices"
	"strings"
)

// The built-in health checks that Rollout.SkipChecks can name.
const (
	CheckNodeStatus      = "Node status"
	CheckStaticPods      = "static pods"
	CheckControlPlane    = "control plane"
	CheckInEffect        = "configuration in effect"
	CheckKernelArguments = "kernel arguments"
	CheckIPForwarding    = "IP forwarding"
	CheckNewPod          = "new pod"
	CheckPodPorts        = "pod ports"
	CheckService         = "Service"
	CheckClusterDNS      = "cluster DNS"
	CheckNodeDNS         = "node DNS"
	CheckImagePull       = "image pull"
	CheckReadyPods       = "Ready pods"
	CheckPodLogs         = "pod logs"
	CheckPodExec         = "pod exec"
)

// SkippableChecks returns the valid items of Rollout.SkipChecks.
func SkippableChecks() []string {
	return []string{
		CheckNodeStatus,
		CheckStaticPods,
		CheckControlPlane,
		CheckInEffect,
		CheckKernelArguments,
		CheckIPForwarding,
		CheckNewPod,
		CheckPodPorts,
		CheckService,
		CheckClusterDNS,
		CheckNodeDNS,
		CheckImagePull,
		CheckReadyPods,
		CheckPodLogs,
		CheckPodExec,
	}
}

// CheckVariant returns the name of one variant of a check, such as "image pull (docker.io)" for one registry.
func CheckVariant(check, variant string) string { return check + " (" + variant + ")" }

// Skips reports whether SkipChecks disables a check. For example, "image pull" also disables "image pull
// (docker.io)".
func (r *Rollout) Skips(check string) bool {
	name, _, _ := strings.Cut(check, " (")
	return slices.Contains(r.SkipChecks, name)
}

// CheckSettings encodes SkipChecks, and whether a reboot is allowed, as one string, which is empty
// for the defaults. The string is part of a NodeConfig's revision, so that editing either setting
// makes the nodes retry an update that failed its health checks.
func (r *Rollout) CheckSettings() string {
	terms := slices.Sorted(slices.Values(r.SkipChecks))
	if r.Disruption == DisruptionReboot {
		terms = append(terms, string(r.Disruption))
	}

	return strings.Join(terms, ",")
}
