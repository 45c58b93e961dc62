package v1alpha1

import "k8s.io/apimachinery/pkg/types"

// MaxObservedPods is the maximum length of Observation.Pods.
const MaxObservedPods = 256

// ObservationRequest is an agent's request for an Observation.
type ObservationRequest struct {
	// ID identifies the request, and differs from the IDs of all earlier requests.
	ID int64 `json:"id"`
	// DNS holds the cluster DNS settings of the node's pods, if they are known. The controller uses them to test
	// cluster DNS independently of the node.
	// +optional
	DNS ClusterDNS `json:"dns"`
}

// ConnectionRequest is the controller's request to an agent to test TCP connections to another node.
type ConnectionRequest struct {
	// ID identifies the request, and differs from the IDs of all earlier requests.
	ID int64 `json:"id"`
	// Addresses are the addresses to connect to, each as IP:PORT.
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=32
	Addresses []string `json:"addresses"`
}

// ConnectionResult answers a ConnectionRequest.
type ConnectionResult struct {
	// RequestID is the ID of the request that this result answers.
	RequestID int64 `json:"requestID"`
	// Connections says, for each address of the request and in the same order, whether the agent could connect.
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
	// RequestID is the ID of the request that this observation answers.
	RequestID int64 `json:"requestID"`
	// Pods are the pods on the node that are meant to keep running.
	// +optional
	// +listType=atomic
	Pods []ObservedPod `json:"pods,omitempty"`
	// Logs says whether the API server could fetch the log of a pod from the node's kubelet.
	// +optional
	Logs Outcome `json:"logs,omitempty"`
	// Kubelet says whether the controller could open a new connection to the kubelet's default port. Logs does not test
	// this, because the API server keeps its connection to the kubelet open, and so still gets logs when new
	// connections are blocked.
	// +optional
	Kubelet Outcome `json:"kubelet,omitempty"`
	// DNSPods says whether any pod of cluster DNS is Ready.
	// +optional
	DNSPods Outcome `json:"dnsPods,omitempty"`
	// DNSQuery says whether cluster DNS answered a query from the controller. It is empty if the query could not be
	// made independently of this node, for example because all DNS pods run there.
	// +optional
	DNSQuery Outcome `json:"dnsQuery,omitempty"`
	// NetworkPolicies maps the UID of a pod to a hash of the versions of the NetworkPolicies that select the pod. The
	// agent compares the hashes to notice policies that change during an update.
	// +optional
	NetworkPolicies map[string]string `json:"networkPolicies,omitempty"`
	// ControlPlane is set for a control-plane node, and has the outcome of each test of what the cluster needs from
	// that node. The key describes the test, as in "a new connection to port 6443 from a worker".
	// +optional
	ControlPlane map[string]Outcome `json:"controlPlane,omitempty"`
}

// ObservedPod is the state of one pod in an Observation. It omits the pod's name, because every agent can read the
// NodeStates of all nodes.
type ObservedPod struct {
	// UID is the UID of the Pod. For a static pod it is NAMESPACE/NAME instead, because each edit of the manifest gives
	// that pod a new UID.
	UID types.UID `json:"uid"`
	// Ready is true if the pod's Ready condition is true.
	// +optional
	Ready bool `json:"ready,omitempty"`
	// Unsteady is true if the pod has recently restarted, or has recently lost and regained its readiness.
	// +optional
	Unsteady bool `json:"unsteady,omitempty"`
	// Settled is true if the pod has been Ready for at least five minutes.
	// +optional
	Settled bool `json:"settled,omitempty"`
	// FailsElsewhere is true if the pod is not Ready, and its replicas on other nodes have failed at about the same
	// time or later.
	// +optional
	FailsElsewhere bool `json:"failsElsewhere,omitempty"`
	// ProbeAddress is the IP address and port that the kubelet probes, if any.
	// +optional
	ProbeAddress string `json:"probeAddress,omitempty"`
	// ProbeSeconds is how long the pod's readiness probes take to report a failure.
	// +optional
	ProbeSeconds int32 `json:"probeSeconds,omitempty"`
	// Connection says whether the controller could connect to ProbeAddress.
	// +optional
	Connection Outcome `json:"connection,omitempty"`
}
