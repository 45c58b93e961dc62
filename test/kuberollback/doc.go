// Package kuberollback tests updates and their rollback on booted hosts, without a cluster.
package kuberollback
