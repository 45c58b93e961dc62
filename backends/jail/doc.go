// Package jail manages the jails of one host: their records, roots, volumes, network
// and limits. A Driver has the parts that depend on the operating system.
package jail
