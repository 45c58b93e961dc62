// Package kubernetes tests the shipped image and manifests on a real Kubernetes cluster, using
// the commands from the documentation.
package kubernetes
