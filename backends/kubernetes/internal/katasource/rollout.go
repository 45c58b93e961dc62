package katasource

import (
	"fmt"
	"io/fs"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
)

// Path is the path of the drop-in on the node. It is deliberately not configurable.
const Path = "/etc/k0s/containerd.d/kata.toml"

// Perm returns the permissions of the drop-in. Content from a Secret is readable only by root.
func Perm(ref kata.Ref) fs.FileMode {
	if ref.Kind == kata.Secret {
		return 0o600
	}

	return 0o644
}

// NodeConfig returns a NodeConfig that writes the given content to Path and restarts the KataConfig's service. This
// lets a KataConfig use the same rollout code as any NodeConfig. The NodeConfig has no node selector, because the
// controller has already selected the nodes.
//
// The NodeConfig reads the content through a template. The second result is the lookup function that supplies the
// template's data.
func NodeConfig(kc *v1alpha1.KataConfig, content []byte) (*v1alpha1.NodeConfig, func(string) (*v1alpha1.Data, error)) {
	ref := kc.Ref()
	refs := []v1alpha1.DataRef{{Namespace: kata.DefaultNamespace, Name: "source", As: "source"}}

	nc := kc.RolloutSubject()
	nc.Spec.NodeSelector = nil
	nc.Spec.Type = "file"
	nc.Spec.Services = []string{ref.RestartService}
	nc.Spec.Params = map[string]string{"path": Path, "mode": fmt.Sprintf("%04o", Perm(ref))}

	if ref.Kind == kata.Secret {
		nc.Spec.Secrets = refs
		nc.Spec.Params["content"] = "{{ .Secrets.source.content }}"
	} else {
		nc.Spec.ConfigMaps = refs
		nc.Spec.Params["content"] = "{{ .ConfigMaps.source.content }}"
	}

	// Use the content's hash as the version, because a real resourceVersion also changes when other parts of the object
	// do. The hash reveals nothing new about a Secret: the Node's annotations already show it.
	data := &v1alpha1.Data{ResourceVersion: kata.Hash(content), Values: map[string]string{"content": string(content)}}

	return nc, func(string) (*v1alpha1.Data, error) { return data, nil }
}
