// Package kubemanifests tests the manifests in deploy/kubernetes against a real API server.
package kubemanifests
