// Package drift is the engine that compares what is declared with what a machine has, and corrects the differences. The
// agents, keel apply and keel diff use it for everything that Keel manages.
//
// A [Target] returns two [State] values: the declared fields and the observed fields. [Compare] turns them into a
// [Report] of verdicts, and a [Planner] turns that report into steps. [Ensure] does all of this, runs the steps and
// then checks the result. One such reconciliation of one target is called a run.
//
// A [Loop] repeats the runs of the targets in a [Schedule]. The runs of all targets that are due together form a pass.
// A target with several resources can be a [Reconciler], which orders the resources itself and calls [Ensure] for each.
//
// Two rules hold everywhere: a value that cannot be read is unknown, not absent; and observing changes nothing.
package drift
