package agent

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func page(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../../" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// The page lists every metric with an alert, and says what to do about each alert.
func TestMetrics_areOnThePage(t *testing.T) {
	b := newBench(t, true)
	b.gives("PUT /jails/{name}", "web", doc("web", 5), 200, "")
	families, err := newMetrics(b.api.keeper).registry().Gather()
	b.must(err)
	var want, got []string
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), "keel_") {
			want = append(want, f.GetName())
		}
	}
	want = append(want, "up") // of Prometheus
	text, rules := page(t, "docs/reference/jail-agent.md"), page(t, "deploy/freebsd/alerts.yaml")
	var listed []string
	for _, row := range regexp.MustCompile("(?m)^\\| `(keel_[a-z_]+|up)` \\|.*\\| `(\\w+)` \\|$").FindAllStringSubmatch(text, -1) {
		got, listed = append(got, row[1]), append(listed, row[2])
		if !regexp.MustCompile(`alert: ` + row[2] + `\n\s+expr: .*` + row[1]).MatchString(rules) {
			t.Errorf("alert %s does not use %s", row[2], row[1])
		}
		if !strings.Contains(text, "\n### "+row[2]+"\n") {
			t.Errorf("the page does not say what to do after %s", row[2])
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the page, -want +got:\n%s", diff)
	}
	for _, alert := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(rules, -1) {
		if !slices.Contains(listed, alert[1]) {
			t.Errorf("the page lacks %s", alert[1])
		}
	}
	for _, name := range regexp.MustCompile(`keel_\w+`).FindAllString(rules, -1) {
		if !slices.Contains(want, name) {
			t.Errorf("an alert uses %s, which does not exist", name)
		}
	}
}
