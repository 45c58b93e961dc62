// Package drift observes, compares and reconciles.
//
// A [Target] returns two [State] values: the declared fields and the observed ones.
// [Compare] turns them into a [Report] of verdicts. A [Planner] turns a report into
// steps and [Run] runs them. [Ensure] does all of this and then checks the result. A
// [Loop] does it repeatedly for the targets of a [Schedule].
//
// Two rules hold everywhere: what cannot be read is unknown, not absent; and observing
// changes nothing.
package drift
