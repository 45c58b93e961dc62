package v1alpha1

// CheckPodName is the label app.kubernetes.io/name of a check Pod: the unprivileged Pod that the controller starts on
// a node before and after an update.
const CheckPodName = "keel-check"

// CheckPodRequest is an agent's request for a check Pod on its node.
type CheckPodRequest struct {
	// ID differs from that of all earlier requests. 0 asks for no Pod, and removes the last one.
	ID int64 `json:"id"`
	// Ports are the TCP ports on which the Pod listens.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=32
	// +kubebuilder:validation:items:Minimum=1
	// +kubebuilder:validation:items:Maximum=65535
	Ports []int `json:"ports"`
	// Exec asks the controller to run a command in the Pod.
	// +optional
	Exec bool `json:"exec"`
	// Sensitive keeps the errors of the kubelet out of the result, because they may quote a Secret.
	// +optional
	Sensitive bool `json:"sensitive"`
}

// CheckPodResult says what became of a check Pod.
type CheckPodResult struct {
	// RequestID is the request that it answers.
	RequestID int64 `json:"requestID"`
	// Start says whether the node ran the Pod. It is empty if the node was not tested, for example because a quota
	// has refused the Pod.
	// +optional
	Start Outcome `json:"start,omitempty"`
	// Message says why Start is not Passed.
	// +optional
	Message string `json:"message,omitempty"`
	// IP is the Pod's address.
	// +optional
	IP string `json:"ip,omitempty"`
	// Policies identifies what the cluster has imposed on the Pod: its NetworkPolicies, and injected containers.
	// +optional
	Policies string `json:"policies,omitempty"`
	// Report is what the Pod has found.
	// +optional
	Report CheckPodReport `json:"report,omitzero"`
	// Exec says whether the controller could run a command in the Pod. It is empty if the cluster does not allow that.
	// +optional
	Exec Outcome `json:"exec,omitempty"`
	// Connections says for each port of the request whether another node could connect to it. It is empty
	// if none could be asked.
	// +optional
	// +listType=atomic
	Connections []Outcome `json:"connections,omitempty"`
}

// CheckPodReport is the termination message of a check Pod.
type CheckPodReport struct {
	// ServiceError is why the Pod could not reach the kubernetes Service.
	// +optional
	ServiceError string `json:"serviceError,omitempty"`
	// DNSError is why it could not resolve the name of that Service.
	// +optional
	DNSError string `json:"dnsError,omitempty"`
	// DNS is what the kubelet has written into its resolv.conf.
	// +optional
	DNS ClusterDNS `json:"dns,omitzero"`
}

// ClusterDNS is how the pods of a node find cluster DNS.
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
