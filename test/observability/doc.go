// Package observability tests keel ui in Chromium, and the dashboard and alerts in Prometheus,
// against real agents and control planes.
//
// With KEEL_SOAK=1, the suite uses 5,000 nodes.
package observability
