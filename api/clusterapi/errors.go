package clusterapi

import "github.com/tlspu/keel/api/jailapi"

// Missing returns the [jailapi.NotFound] error for an object, such as the "node" with a name.
func Missing(kind, name string) error {
	return jailapi.NotFound.Errorf("the cluster has no %s %q", kind, name)
}
