// Package kubetest provides Kubernetes for tests. Server is a real kube-apiserver with
// etcd and an audit log (Linux only). Cluster adds controllers and real nodes.
// Fake is a scripted API server.
package kubetest
