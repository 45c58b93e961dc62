// Package usedhost makes a test host look like a server that is in use, and checks its services from another machine.
//
// An Overlay is a small script that makes a booted services-root look like a machine in use. An
// Observer uses that machine as its users do, and knows nothing of Keel.
package usedhost
