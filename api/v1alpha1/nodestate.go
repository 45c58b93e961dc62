package v1alpha1

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// NodeState holds the results of all NodeConfigs on one node. Large clusters use it
// instead of status.nodes. It is named after its Node and garbage-collected with it, and
// only that node's agent writes it.
// +kubebuilder:object:root=true
// +kubebuilder:subresource:status
// +kubebuilder:resource:scope=Cluster,shortName=nst,categories=keel
type NodeState struct {
	metav1.TypeMeta `json:",inline"`
	// +optional
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// Status is written by the agent.
	// +optional
	Status NodeStateStatus `json:"status,omitempty"`
}

// NodeStateStatus holds the results of one agent.
type NodeStateStatus struct {
	// Configs maps NodeConfig names to results. The agent removes the entries of deleted
	// NodeConfigs.
	// +optional
	// +kubebuilder:validation:MaxProperties=1000
	Configs map[string]NodeStatus `json:"configs,omitempty"`
}

// NodeStateList is a list of NodeStates.
// +kubebuilder:object:root=true
type NodeStateList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []NodeState `json:"items"`
}
