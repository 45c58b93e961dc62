// Package deploy gives the binary access to the manifests that are shipped with it.
package deploy

import _ "embed" // for the definitions

// The CustomResourceDefinitions, as YAML.
var (
	//go:embed kubernetes/crd/keel.tlspu.io_nodeconfigs.yaml
	NodeConfigCRD string

	//go:embed kubernetes/crd/keel.tlspu.io_nodestates.yaml
	NodeStateCRD string

	//go:embed kubernetes/crd/keel.tlspu.io_kataconfigs.yaml
	KataConfigCRD string

	//go:embed kubernetes/crd/keel.tlspu.io_rolloutpolicies.yaml
	RolloutPolicyCRD string
)
