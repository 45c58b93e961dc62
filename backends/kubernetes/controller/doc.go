// Package controller implements `keel controlplane --backend kubernetes`, a
// controller-runtime manager with these reconcilers:
//
//   - KataConfigReconciler resolves a KataConfig's source and maintains its status and finalizer.
//   - NodeReconciler labels and annotates the Nodes that a KataConfig selects.
//   - ScheduledMachineReconciler does the same in workload clusters, for 5-Spot's ScheduledMachines.
//   - NodeConfigReconciler aggregates the node agents' results into a NodeConfig's status.
//   - RolloutReconciler assigns nodes their slots in a rollout, and drains them.
//   - ObservationReconciler answers the observation requests of the nodes that are updating.
//   - CheckPodReconciler runs the check Pods that those nodes ask for.
//
// Leader election does not fence a paused process, so every patch carries an optimistic lock.
package controller

//go:generate controller-gen rbac:roleName=keel-controlplane paths=. output:rbac:dir=../../../deploy/kubernetes/controller
