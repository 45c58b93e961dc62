package v1alpha1

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/kata"
)

// KataConfigKind is the kind of a KataConfig document.
const KataConfigKind = "KataConfig"

// Condition types of a KataConfig, in addition to Ready, Reconciling and Stalled.
const (
	// KataConfigReady always has the same status as the Ready condition.
	KataConfigReady = "KataConfigReady"
	// SourceReadyCondition is true if the source exists and holds valid TOML.
	SourceReadyCondition = "SourceReady"
)

// KataConfig delivers the content of a ConfigMap or Secret to the selected nodes, as
// a containerd drop-in for Kata Containers.
// +kubebuilder:object:root=true
// +kubebuilder:subresource:status
// +kubebuilder:resource:scope=Cluster,shortName=kc,categories=keel
// +kubebuilder:metadata:annotations="helm.sh/resource-policy=keep"
// +kubebuilder:printcolumn:name="Source",type=string,JSONPath=`.spec.source.name`
// +kubebuilder:printcolumn:name="Matched",type=integer,JSONPath=`.status.counts.matched`
// +kubebuilder:printcolumn:name="Ready",type=integer,JSONPath=`.status.counts.ready`
// +kubebuilder:printcolumn:name="Failed",type=integer,JSONPath=`.status.counts.failed`
// +kubebuilder:printcolumn:name="Pending",type=integer,JSONPath=`.status.counts.pending`
// +kubebuilder:printcolumn:name="Age",type=date,JSONPath=`.metadata.creationTimestamp`
type KataConfig struct {
	metav1.TypeMeta `json:",inline"`
	// +optional
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// Spec defines the content to deliver and the nodes to deliver it to.
	// +required
	Spec KataConfigSpec `json:"spec"`
	// Status is the observed state of the delivery.
	// +optional
	// +kubebuilder:default={"observedGeneration":-1}
	Status KataConfigStatus `json:"status,omitempty"`
}

// KataConfigSpec defines the content to deliver and the nodes to deliver it to.
type KataConfigSpec struct {
	// NodeSelector selects nodes by their labels. An empty selector is rejected, because it would restart the service
	// on every node. To select every node on purpose, write matchLabels: {kubernetes.io/os: linux}.
	// +required
	// +kubebuilder:validation:XValidation:rule="has(self.matchLabels) && size(self.matchLabels) > 0 || has(self.matchExpressions) && size(self.matchExpressions) > 0",message="names no label; for every node write matchLabels: {kubernetes.io/os: linux}"
	// +kubebuilder:validation:XValidation:rule="!has(self.matchExpressions) || self.matchExpressions.all(e, e.operator in ['In', 'NotIn'] ? has(e.values) && size(e.values) > 0 : e.operator in ['Exists', 'DoesNotExist'] && !has(e.values))",message="operator must be In or NotIn with values, or Exists or DoesNotExist without"
	// +kubebuilder:validation:XValidation:rule="!(has(self.matchLabels) && '5spot.finos.org/kata-config' in self.matchLabels) && !(has(self.matchExpressions) && self.matchExpressions.exists(e, e.key == '5spot.finos.org/kata-config'))",message="uses the label 5spot.finos.org/kata-config, which the delivery sets and removes: select nodes by another label"
	NodeSelector metav1.LabelSelector `json:"nodeSelector"`
	// Source is the ConfigMap or Secret with the content.
	// +required
	Source KataSource `json:"source"`
	// RestartService is the systemd service to restart after a change. Nodes that run the
	// control plane of k0s need k0scontroller.service.
	// +optional
	// +kubebuilder:default=k0sworker.service
	// +kubebuilder:validation:MaxLength=255
	// +kubebuilder:validation:Pattern=`^[A-Za-z0-9._][A-Za-z0-9._-]*(@[A-Za-z0-9@._-]+)?\.service$`
	RestartService string `json:"restartService,omitempty"`

	// Rollout delivers new content to the nodes in waves. A node that becomes unhealthy with the new content rolls it
	// back. Without this field, all nodes restart their service at the same time.
	// +optional
	Rollout *Rollout `json:"rollout,omitempty"`
}

// KataSource selects a key of a ConfigMap or Secret.
type KataSource struct {
	// Kind of the object.
	// +required
	// +kubebuilder:validation:Enum=ConfigMap;Secret
	Kind string `json:"kind"`
	// Namespace of the object.
	// +optional
	// +kubebuilder:default="5spot-system"
	// +kubebuilder:validation:MaxLength=63
	// +kubebuilder:validation:Pattern=`^[a-z0-9]([-a-z0-9]*[a-z0-9])?$`
	Namespace string `json:"namespace,omitempty"`
	// Name of the object.
	// +required
	// +kubebuilder:validation:MaxLength=253
	// +kubebuilder:validation:Pattern=`^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`
	Name string `json:"name"`
	// Key in the object's data.
	// +optional
	// +kubebuilder:default="kata-containers.toml"
	// +kubebuilder:validation:MaxLength=253
	// +kubebuilder:validation:Pattern=`^\.?[A-Za-z0-9_-][A-Za-z0-9._-]*$`
	Key string `json:"key,omitempty"`
}

// KataConfigStatus is the observed state of the delivery.
type KataConfigStatus struct {
	// ObservedGeneration is the generation that the status describes, or -1 before the first reconcile.
	// +optional
	ObservedGeneration int64 `json:"observedGeneration,omitempty"`
	// ContentHash is the SHA-256 of the content that the status describes.
	// +optional
	ContentHash string `json:"contentHash,omitempty"`

	// Counts says how many of the selected nodes are ready, failed and pending.
	// +optional
	Counts *NodeCounts `json:"counts,omitempty"`
	// Conditions are Ready, Reconciling, Stalled, SourceReady and KataConfigReady.
	// +optional
	// +listType=map
	// +listMapKey=type
	Conditions []metav1.Condition `json:"conditions,omitempty"`
}

// KataConfigList is a list of KataConfigs.
// +kubebuilder:object:root=true
type KataConfigList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []KataConfig `json:"items"`
}

// Ref returns the Node annotation that tells the kata agent which ConfigMap or Secret key to
// install, and which service to restart.
func (c *KataConfig) Ref() kata.Ref {
	s := &c.Spec
	return kata.Ref{
		Namespace:      s.Source.Namespace,
		Kind:           s.Source.Kind,
		Name:           s.Source.Name,
		Key:            s.Source.Key,
		RestartService: s.RestartService,
	}
}

// KataRolloutPrefix is put before the name of a KataConfig in RolloutPolicies and NodeStates. The result cannot collide
// with the name of a NodeConfig, which cannot contain a colon.
const KataRolloutPrefix = "kataconfig:"

// RolloutSubject returns a placeholder NodeConfig for c, so that the code that rolls out
// NodeConfigs can roll out a KataConfig too. The result has no resources, and shares the node
// selector and the rollout settings with c.
func (c *KataConfig) RolloutSubject() *NodeConfig {
	return &NodeConfig{
		ObjectMeta: metav1.ObjectMeta{Name: KataRolloutPrefix + c.Name, UID: c.UID, Generation: c.Generation},
		Spec:       NodeConfigSpec{NodeSelector: &c.Spec.NodeSelector, Rollout: c.Spec.Rollout},
	}
}

// Validate returns all problems of a KataConfig, whether it comes from a file or from an API server. The defaults must
// already be set, by the API server or by ReadKataConfig.
func (c *KataConfig) Validate() document.Problems {
	var ps document.Problems
	ps.Check(document.Path{"metadata", "name"}, CheckName(c.Name))

	at := document.Path{"spec", "nodeSelector"}
	selector := c.Spec.NodeSelector

	if len(selector.MatchLabels)+len(selector.MatchExpressions) == 0 {
		ps.Add(at, "names no label; for every node write matchLabels: {kubernetes.io/os: linux}")
	}

	ps.Check(at, CheckSelector(&c.Spec.NodeSelector))

	_, inLabels := selector.MatchLabels[kata.Label]

	inExpressions := slices.ContainsFunc(selector.MatchExpressions, func(r metav1.LabelSelectorRequirement) bool {
		return r.Key == kata.Label
	})

	if inLabels || inExpressions {
		ps.Add(at, "uses the label %s, which the delivery sets and removes: select nodes by another label", kata.Label)
	}

	if r := c.Spec.Rollout; r != nil {
		r.validate(&ps, document.Path{"spec", "rollout"})
	}

	for _, fieldErr := range c.Ref().Invalid() {
		at := document.Path{"spec", "source", fieldErr.Field}
		if fieldErr.Field == "restartService" {
			at = document.Path{"spec", fieldErr.Field}
		}

		ps.Add(at, "%s", fieldErr.Reason)
	}

	return ps
}

// ReadKataConfig decodes and validates a KataConfig as strictly as Read does a NodeConfig, and sets the same defaults
// as the API server. If it returns an error, use only the name of the result.
func ReadKataConfig(v *document.Value) (*KataConfig, error) {
	f := &file[KataConfigSpec]{Spec: KataConfigSpec{
		Source:         KataSource{Namespace: kata.DefaultNamespace, Key: kata.DefaultKey},
		RestartService: kata.DefaultService,
	}}

	problems := document.Decoder{Scalars: scalars()}.Decode(v, f)
	c := &KataConfig{TypeMeta: f.typeMeta(), ObjectMeta: f.Metadata.objectMeta(), Spec: f.Spec}
	return c, v.Locate(problems, f.validate(KataConfigKind, c.Validate())).Err()
}
