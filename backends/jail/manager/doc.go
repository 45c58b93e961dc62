// Package manager keeps the jails of one host in their declared state: it creates, starts, restarts and deletes them,
// with their roots, mounts, network and limits. A Driver has the parts that depend on the operating system.
//
// A spec passes through three stages, and never back:
//
//  1. Admission (admission.go) checks it against the host and the other jails, and turns it into a
//     Record with a Phase.
//  2. The jail's worker (worker.go) stores the Record, and runs the jail whenever it is due.
//  3. A run observes the host (observe.go), plans the steps for the Phase (plan.go) and performs
//     them. The worker then publishes the status in the registry (registry.go).
//
// Workers run concurrently. What they share is in listing.go, throttle.go and driver.Share.
//
// The data of the jails belongs to package volume. volumes.go and copies.go implement its interfaces.
package manager
