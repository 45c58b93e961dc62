package katasource

import (
	"fmt"
	"io/fs"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
)

// Path is where the content goes. It is deliberately not configurable.
const Path = "/etc/k0s/containerd.d/kata.toml"

// Perm returns the permissions of the file. Content from a Secret is readable only by root.
func Perm(ref kata.Ref) fs.FileMode {
	if ref.Kind == kata.Secret {
		return 0o600
	}

	return 0o644
}

// NodeConfig returns the NodeConfig that delivers content during the rollout of kc, and the function
// that finds the data of its template. The controller has already selected the nodes.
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

	// The hash is public anyway, in the annotations. Unlike a real version, it changes only with the content.
	data := &v1alpha1.Data{ResourceVersion: kata.Hash(content), Values: map[string]string{"content": string(content)}}

	return nc, func(string) (*v1alpha1.Data, error) { return data, nil }
}
