// Package status defines Store, the interface through which the node agent saves the result of each NodeConfig. Package
// file implements it for a directory, package kube for a Kubernetes API server, and Discard for dry runs.
package status

import (
	"context"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
)

// Store persists the latest result of each NodeConfig. Reconciliation never depends on
// it: a Store logs and retries its own failures.
type Store interface {
	// Save stores s unless it is equivalent to the stored status; see NeedsUpdate.
	Save(ctx context.Context, name string, uid types.UID, s v1alpha1.NodeStatus)
	// Current returns the latest status, which may still be queued.
	Current(name string) (s v1alpha1.NodeStatus, ok bool)
	// Stored reports whether the latest status of a NodeConfig has been written, so that no write is queued for it.
	Stored(name string) bool
	// Prune removes the statuses of deleted NodeConfigs. keep lists the existing ones.
	Prune(keep []string)
	// Err returns the error that currently prevents writes, if any.
	Err() error
}

// Discard is the Store for dry runs.
type Discard struct{}

// Save does nothing.
func (Discard) Save(context.Context, string, types.UID, v1alpha1.NodeStatus) {}

// Current returns no status.
func (Discard) Current(string) (s v1alpha1.NodeStatus, ok bool) { return s, false }

// Stored returns true.
func (Discard) Stored(string) bool { return true }

// Prune does nothing.
func (Discard) Prune([]string) {}

// Err returns nil.
func (Discard) Err() error { return nil }

// NeedsUpdate reports whether a new status must replace the stored status. It returns false for a run that changed
// nothing and had the same result as before, so an idle agent makes no writes.
func NeedsUpdate(stored, next v1alpha1.NodeStatus) bool {
	stored.LastRunTime = next.LastRunTime
	stored.Changed = false

	if next.Reason == v1alpha1.ReasonApplied {
		stored.Message = next.Message // keep the stored message, which describes the last change
	}

	return stored != next
}
