// Package kubernetes tests the shipped image and manifests on a real Kubernetes cluster, using
// the commands from the documentation.
//
// An observer judges a node by starting a pod on it, and requesting a page from that pod. node-1 is the control plane.
// Kubernetes runs with its default timeouts, so a dead node turns NotReady after about 50 seconds.
//
// TestUI, here and in test/jails, uses keel ui during real failures. With -artifacts, it keeps the screenshots for
// docs/images. Only TestFlux downloads and builds test/support/flux. Keep that module's Kubernetes libraries at the
// versions of the main module.
package kubernetes
