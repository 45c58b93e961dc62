package controller

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../../" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// The page lists every metric, and the alerts use no other.
func TestMetrics_areOnThePage(t *testing.T) {
	m := newMetrics("1")
	m.wrote("nodes", kubeclient.Written)
	m.counted("kata", &v1alpha1.NodeCounts{Ready: 1})
	families, err := m.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var rows, names []string
	for _, f := range families {
		if !strings.HasPrefix(f.GetName(), "keel_") {
			continue // every program has these
		}
		labels := ""
		for _, l := range f.GetMetric()[0].GetLabel() {
			labels += "`" + l.GetName() + "` "
		}
		names = append(names, f.GetName())
		rows = append(rows, "| `"+f.GetName()+"` | "+strings.ToLower(f.GetType().String())+" | "+labels+"|")
	}
	listed := regexp.MustCompile("(?m)^\\| `keel_[^|]+\\|[^|]+\\|[^|]+\\|").FindAllString(read(t, "docs/concepts/controller.md"), -1)
	if diff := cmp.Diff(rows, listed); diff != "" {
		t.Errorf("the page, -want +got:\n%s", diff)
	}
	alerts := read(t, "deploy/kubernetes/monitoring/controller.yaml")
	for _, name := range regexp.MustCompile(`keel_\w+`).FindAllString(alerts, -1) {
		if !slices.Contains(names, name) {
			t.Errorf("an alert uses %s, which does not exist", name)
		}
	}
}

// The page explains every reason.
func TestReasons_areOnThePage(t *testing.T) {
	page := read(t, "docs/concepts/controller.md")
	for _, m := range regexp.MustCompile(`(?m)^\treason\w+\s+= "(\w+)"`).FindAllStringSubmatch(read(t, "backends/kubernetes/controller/delivery.go"), -1) {
		if !strings.Contains(page, "`"+m[1]+"`") {
			t.Errorf("the page lacks %s", m[1])
		}
	}
}
