package kube

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// Events emits Events about NodeConfigs on one node.
type Events struct {
	*kubeclient.EventRecorder
	node string
}

// NewEvents returns the recorder for a node. Call Run to start it.
func NewEvents(c *kubeclient.Client, node string, onWrite func(kubeclient.Outcome)) Events {
	source := corev1.EventSource{Component: "keel-node-agent", Host: node}
	return Events{EventRecorder: kubeclient.NewEventRecorder(c, source, onWrite), node: node}
}

// Event queues an Event for a NodeConfig.
func (e Events) Event(name string, uid types.UID, kind, reason, message string) {
	about := corev1.ObjectReference{
		APIVersion: v1alpha1.GroupVersion.String(),
		Kind:       v1alpha1.Kind,
		Name:       name,
		UID:        uid,
	}

	e.EventRecorder.Event(about, kind, reason, e.node+": "+message)
}
