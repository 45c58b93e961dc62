package facts

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/version"

	"github.com/tlspu/keel/api/document"
)

const (
	// nameAnnotation on the kube-system namespace holds the cluster name.
	nameAnnotation  = "keel.tlspu.io/cluster-name"
	systemNamespace = "kube-system"

	// notReported is the reason why the status of a new Node is unknown.
	notReported = "the kubelet has not reported it yet"
)

// SetNode sets the Node facts from a Node object. Until the kubelet has reported the node's status, the facts that come
// from that status are unknown.
func (f *Facts) SetNode(n *corev1.Node) {
	info := n.Status.NodeInfo
	f.Node = Node{
		Name:             n.Name,
		Labels:           clone(n.Labels),
		Annotations:      clone(n.Annotations),
		PodCIDRs:         n.Spec.PodCIDRs,
		ProviderID:       n.Spec.ProviderID,
		Conditions:       map[string]string{},
		Capacity:         quantities(n.Status.Capacity),
		Allocatable:      quantities(n.Status.Allocatable),
		KubeletVersion:   info.KubeletVersion,
		ContainerRuntime: info.ContainerRuntimeVersion,
		MachineID:        info.MachineID,
		BootID:           info.BootID,
		SystemUUID:       info.SystemUUID,
		Architecture:     info.Architecture,
	}

	for _, c := range n.Status.Conditions {
		f.Node.Conditions[string(c.Type)] = string(c.Status)
	}

	for _, t := range n.Spec.Taints {
		f.Node.Taints = append(f.Node.Taints, Taint{Key: t.Key, Value: t.Value, Effect: string(t.Effect)})
	}

	first := map[corev1.NodeAddressType]*string{
		corev1.NodeInternalIP: &f.Node.InternalIP,
		corev1.NodeExternalIP: &f.Node.ExternalIP,
		corev1.NodeHostName:   &f.Node.Hostname,
	}
	for _, a := range n.Status.Addresses {
		f.Node.Addresses = append(f.Node.Addresses, Address{string(a.Type), a.Address})
		if to := first[a.Type]; to != nil && *to == "" {
			*to = a.Address
		}
	}

	why := ""
	if info.KubeletVersion == "" {
		why = notReported
	}

	f.note("Node", why)

	for _, field := range []string{"Name", "Labels", "Annotations", "Taints", "PodCIDRs", "ProviderID"} {
		f.note("Node."+field, "")
	}
}

// SetSystem sets the cluster's ID and name from the namespace kube-system.
func (f *Facts) SetSystem(ns *corev1.Namespace) {
	f.Cluster.ID = string(ns.UID)
	f.Cluster.Name = ns.Annotations[nameAnnotation]
	f.note("Cluster.ID", "")
	f.note("Cluster.Name", "")
}

// quantities converts a resource list to strings, formatted as Kubernetes formats them.
func quantities(list corev1.ResourceList) map[string]string {
	m := make(map[string]string, len(list))
	for name, amount := range list {
		m[string(name)] = amount.String()
	}

	return m
}

// setObject sets facts from a document that kubectl has printed: a Node, or the namespace kube-system. It ignores the
// fields that are not facts.
func (f *Facts) setObject(kind string, v *document.Value) document.Problems {
	var node corev1.Node
	var ns corev1.Namespace

	merged, ps := v.Merged()
	if len(ps) > 0 {
		return ps
	}

	data, err := json.Marshal(merged.Plain())
	if err == nil {
		var target any = &ns
		if kind == "Node" {
			target = &node
		}

		err = json.Unmarshal(data, target)
	}

	switch {
	case err != nil:
		ps.Add(nil, "is not a valid %s: %v", kind, err)
	case kind == "Node" && node.Name == "":
		ps.Add(document.Path{"metadata", "name"}, "is missing")
	case kind == "Node":
		f.SetNode(&node)
	case ns.Name != systemNamespace || ns.UID == "":
		ps.Add(document.Path{"metadata"}, "must describe the namespace %s, and include its uid", systemNamespace)
	default:
		f.SetSystem(&ns)
	}

	return ps
}

// SetServer sets the URL, the version and the platform of the API server.
func (f *Facts) SetServer(url string, v *version.Info) {
	f.Cluster.Server = url
	f.Cluster.Version = v.GitVersion
	f.Cluster.Platform = v.Platform
	f.note("Cluster.Server", "")
	f.note("Cluster.Version", "")
	f.note("Cluster.Platform", "")
}
