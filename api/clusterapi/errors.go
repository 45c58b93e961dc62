package clusterapi

import "github.com/tlspu/keel/api/jailapi"

// Missing returns the [jailapi.NotFound] error for an object, given its kind, such as "node", and its name.
func Missing(kind, name string) error {
	return jailapi.NotFound.Errorf("the cluster has no %s %q", kind, name)
}
