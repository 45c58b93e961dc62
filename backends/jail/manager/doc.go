// Package manager keeps the jails of one host in their declared state: it creates, starts, restarts and deletes them,
// with their roots, mounts, network and limits. The jail agent creates one [Manager], and calls it for requests from
// its API and for assignments from a control plane. The Manager keeps a [record.Record] for each jail in a [Store].
// Everything that depends on the operating system is behind a driver.Driver.
//
// A spec passes through three stages, always in this order:
//
//  1. Admission (admission.go) checks the spec with the rules of package admission, and turns it into a Record with a
//     [record.Phase].
//  2. The jail's worker (worker.go) stores the Record, and starts a run whenever the jail is due.
//  3. A run observes the host (observe.go), plans the steps for the Phase (plan.go) and performs them. The worker then
//     publishes the jail's status in the registry (registry.go).
//
// To "run a jail" therefore means to reconcile it once, and not to start its command. A pass runs all jails that are
// due. Every five seconds, a regular pass runs each jail that is not waiting for a set time.
//
// Workers run concurrently. They share a cached listing of the host (listing.go), a limit on simultaneous changes
// (throttle.go), and the driver (see driver.Share).
//
// An update is watched in rollout.go, tried beside the jail in surge.go, or tried in isolation in trial_plan.go. Package
// release groups the updates of an application, and the Manager knows it only through [Releases].
//
// Package volume manages the data of the jails. volumes.go and copies.go implement the interfaces that it needs.
package manager
