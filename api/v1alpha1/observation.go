package v1alpha1

import "k8s.io/apimachinery/pkg/types"

// MaxObservedPods limits Observation.Pods.
const MaxObservedPods = 256

// ObservationRequest is an agent's request for an Observation.
type ObservationRequest struct {
	// ID differs from that of all earlier requests.
	ID int64 `json:"id"`
	// DNS is the node's cluster DNS, if it has one.
	// +optional
	DNS ClusterDNS `json:"dns"`
}

// ConnectionRequest is the controller's request that an agent connects to another node.
type ConnectionRequest struct {
	// ID differs from that of all earlier requests.
	ID int64 `json:"id"`
	// Addresses are IP addresses with TCP ports.
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=32
	Addresses []string `json:"addresses"`
}

// ConnectionResult answers a ConnectionRequest.
type ConnectionResult struct {
	// RequestID is the request that it answers.
	RequestID int64 `json:"requestID"`
	// Connections says for each address whether the agent could connect to it.
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=32
	Connections []Outcome `json:"connections"`
}

// Outcome is the result of a probe: Passed or Failed. It is empty if the probe did not run, or if
// its result is unknown.
// +kubebuilder:validation:MaxLength=16
type Outcome string

// The outcomes of a probe.
const (
	OutcomePassed Outcome = "Passed"
	OutcomeFailed Outcome = "Failed"
)

// Observation is the controller's view of a node: the state of its pods, and whether they and the kubelet are
// reachable. An agent can neither read Pods nor probe its node from outside, so it requests Observations before and
// after an update and compares them.
type Observation struct {
	// RequestID is the request that it answers.
	RequestID int64 `json:"requestID"`
	// Pods are the pods on the node that are meant to keep running.
	// +optional
	// +listType=atomic
	Pods []ObservedPod `json:"pods,omitempty"`
	// Logs says whether the API server got the log of a pod from the kubelet.
	// +optional
	Logs Outcome `json:"logs,omitempty"`
	// Kubelet says whether the controller could connect to the kubelet's default port. The API server gets logs
	// over a connection that it keeps open, so they still arrive when new connections are blocked.
	// +optional
	Kubelet Outcome `json:"kubelet,omitempty"`
	// DNSPods says whether any pod of cluster DNS is Ready.
	// +optional
	DNSPods Outcome `json:"dnsPods,omitempty"`
	// DNSQuery says whether cluster DNS answered the controller. It is empty if that depends on this node.
	// +optional
	DNSQuery Outcome `json:"dnsQuery,omitempty"`
	// NetworkPolicies has, by the UID of a pod, a hash of the versions of those that select it.
	// +optional
	NetworkPolicies map[string]string `json:"networkPolicies,omitempty"`
	// ControlPlane has, for a control-plane node, an outcome for each thing that others need from it. A key describes
	// that thing, as in "a new connection to port 6443 from a worker".
	// +optional
	ControlPlane map[string]Outcome `json:"controlPlane,omitempty"`
}

// ObservedPod is the state of one pod in an Observation. It omits the pod's name, because all agents can read it.
type ObservedPod struct {
	// UID of the Pod. A static pod has NAMESPACE/NAME instead, because each edit of its manifest changes its UID.
	UID types.UID `json:"uid"`
	// Ready is its condition of that name.
	// +optional
	Ready bool `json:"ready,omitempty"`
	// Unsteady is true if it has lately restarted, or lost and regained its readiness.
	// +optional
	Unsteady bool `json:"unsteady,omitempty"`
	// Settled is true if it has been Ready for five minutes.
	// +optional
	Settled bool `json:"settled,omitempty"`
	// FailsElsewhere is true if it is not Ready, and its replicas on other nodes have failed with it.
	// +optional
	FailsElsewhere bool `json:"failsElsewhere,omitempty"`
	// ProbeAddress is the IP address and port that the kubelet probes, if any.
	// +optional
	ProbeAddress string `json:"probeAddress,omitempty"`
	// ProbeSeconds is how long its readiness probes take to report a failure.
	// +optional
	ProbeSeconds int32 `json:"probeSeconds,omitempty"`
	// Connection says whether the controller could connect to ProbeAddress.
	// +optional
	Connection Outcome `json:"connection,omitempty"`
}
