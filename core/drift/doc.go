// Package drift observes, compares and reconciles.
//
// A [Target] returns two [State] values: the declared fields and the observed ones.
// [Compare] turns them into a [Report] of verdicts. A [Planner] turns a report into
// steps. [Ensure] does all of this, runs the steps and then checks the result. A
// [Loop] does it repeatedly for the targets of a [Schedule]. A target with several resources
// is a [Reconciler]: its own code orders the resources, and calls [Ensure] for each.
//
// Two rules hold everywhere: what cannot be read is unknown, not absent; and observing
// changes nothing.
package drift
