// Package observability tests keel ui in Chromium, and the dashboard and alerts in Prometheus,
// against real agents and control planes.
package observability
