// Package usedhost gives a test host a history, and watches it from another machine.
//
// An Overlay is a small script that makes a booted services-root look like a machine in use. An
// Observer uses that machine as its users do, and knows nothing of Keel.
package usedhost
