// Package release tests the files that make dist builds, the Helm chart, the documentation site
// and the GitHub workflows. The chart and the manifest are installed on a cluster in test/kubernetes.
package release
