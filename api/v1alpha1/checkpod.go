package v1alpha1

// CheckPodName is the value of the label app.kubernetes.io/name on a check Pod. A check Pod is an unprivileged Pod that
// the controller starts on a node before and after an update, to test whether the node can run pods.
const CheckPodName = "keel-check"

// CheckPodRequest is an agent's request for a check Pod on its node.
type CheckPodRequest struct {
	// ID identifies the request, and differs from the IDs of all earlier requests. The ID 0 requests no Pod, and lets
	// the controller delete the previous Pod.
	ID int64 `json:"id"`
	// Ports are the TCP ports on which the Pod listens.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=32
	// +kubebuilder:validation:items:Minimum=1
	// +kubebuilder:validation:items:Maximum=65535
	Ports []int `json:"ports"`
	// Exec asks the controller to test whether it can run a command in the Pod, as kubectl exec does.
	// +optional
	Exec bool `json:"exec"`
	// Sensitive omits the kubelet's error messages from the result, because they may quote a Secret.
	// +optional
	Sensitive bool `json:"sensitive"`
}

// CheckPodResult is the controller's answer to a CheckPodRequest. It says whether the Pod ran, and which connections
// from and to the Pod worked.
type CheckPodResult struct {
	// RequestID is the ID of the request that this result answers.
	RequestID int64 `json:"requestID"`
	// Start is Passed if the node ran the Pod, and Failed if the node could not. It is empty if the node was not
	// tested, for example because a quota has refused the Pod.
	// +optional
	Start Outcome `json:"start,omitempty"`
	// Refused is true if a policy of the cluster keeps the Pod from running on any node, such as an admission webhook.
	// +optional
	Refused bool `json:"refused,omitempty"`
	// Message says why Start is not Passed.
	// +optional
	Message string `json:"message,omitempty"`
	// IP is the Pod's address.
	// +optional
	IP string `json:"ip,omitempty"`
	// Policies identifies the NetworkPolicies that select the Pod, and the containers that were injected into it. If
	// the value changes during an update, the update is not blamed for a failure of the Pod.
	// +optional
	Policies string `json:"policies,omitempty"`
	// Report holds the results of the tests that ran inside the Pod.
	// +optional
	Report CheckPodReport `json:"report,omitzero"`
	// Exec says whether the controller could run a command in the Pod: Passed or Failed. It is empty if the cluster
	// does not allow the controller to try.
	// +optional
	Exec Outcome `json:"exec,omitempty"`
	// Connections says, for each port of the request and in the same order, whether another node could connect to that
	// port of the Pod. The list is empty if no other node was available to try.
	// +optional
	// +listType=atomic
	Connections []Outcome `json:"connections,omitempty"`
}

// CheckPodReport holds the results of the tests that a check Pod runs. The Pod returns them as its termination message.
type CheckPodReport struct {
	// ServiceError is why the Pod could not connect to the Service named kubernetes. It is empty on success.
	// +optional
	ServiceError string `json:"serviceError,omitempty"`
	// DNSError is why the Pod could not resolve the name of the kubernetes Service. It is empty on success.
	// +optional
	DNSError string `json:"dnsError,omitempty"`
	// DNS holds the settings that the kubelet has written into the Pod's resolv.conf.
	// +optional
	DNS ClusterDNS `json:"dns,omitzero"`
}

// ClusterDNS holds the settings with which the pods of a node use cluster DNS.
type ClusterDNS struct {
	// Server is the IP address of the first name server.
	// +optional
	// +kubebuilder:validation:MaxLength=45
	Server string `json:"server"`
	// Domain is the cluster's domain, such as cluster.local.
	// +optional
	// +kubebuilder:validation:MaxLength=253
	Domain string `json:"domain"`
}
