package manifests

import (
	"bytes"
	"errors"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/kata"
)

// kataTable returns the cells of the rows of a table in docs/guides/kata.md.
func kataTable(t *testing.T, head string) (rows [][]string) {
	t.Helper()
	text, err := os.ReadFile("../../docs/guides/kata.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, ok := strings.Cut(string(text), "\n"+head+"\n")
	if !ok {
		t.Fatalf("the page has no table %s", head)
	}
	table, _, _ = strings.Cut(table, "\n\n")
	for _, line := range strings.Split(table, "\n")[1:] {
		rows = append(rows, strings.Split(strings.Trim(line, "| "), " | "))
	}
	return rows
}

// The page lists the alerts of the file. Each metric has an alert, and each alert a
// section that says what to do.
func TestKata_alerts(t *testing.T) {
	text, err := os.ReadFile("monitoring/kata.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr         string
				Labels, Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	help, err := os.ReadFile("../../docs/guides/kata-troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	sections := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^## (.+)$`).FindAllStringSubmatch(string(help), -1) {
		sections[strings.ReplaceAll(strings.ToLower(m[1]), " ", "-")] = true
	}

	type entry struct{ severity, section string }
	inFile, onPage, exprs := map[string]entry{}, map[string]entry{}, map[string]string{}
	for _, a := range file.Groups[0].Rules {
		section, _ := strings.CutPrefix(a.Annotations["runbook_url"], "https://github.com/tlspu/keel/blob/main/docs/guides/kata-troubleshooting.md#")
		if !sections[section] {
			t.Errorf("%s: runbook_url %q leads nowhere", a.Alert, a.Annotations["runbook_url"])
		}
		inFile[a.Alert], exprs[a.Alert] = entry{a.Labels["severity"], section}, a.Expr
	}
	for _, row := range kataTable(t, "| alert | severity | fires when | what to do |") {
		_, section, _ := strings.Cut(strings.TrimSuffix(row[3], ")"), "#")
		onPage[strings.Trim(row[0], "`")] = entry{row[1], section}
	}
	if diff := cmp.Diff(inFile, onPage, cmp.AllowUnexported(entry{})); diff != "" {
		t.Errorf("alerts (-file +page):\n%s", diff)
	}
	known := map[string]bool{}
	for _, row := range kataTable(t, "| metric | type | meaning | alert |") {
		metric, alert := strings.Trim(row[0], "`"), strings.Trim(row[3], "`")
		known[metric] = true
		if !strings.Contains(exprs[alert], metric) {
			t.Errorf("%s does not use %s", alert, metric)
		}
	}
	for _, metric := range regexp.MustCompile(`fivespot_[a-z_]+`).FindAllString(string(text), -1) {
		if !known[metric] {
			t.Errorf("an alert uses %s, which is no metric of the page", metric)
		}
	}
}

// An agent accepts the reference that the page writes by hand.
func TestKata_referenceOfThePage(t *testing.T) {
	text, err := os.ReadFile("../../docs/guides/kata.md")
	if err != nil {
		t.Fatal(err)
	}
	m := regexp.MustCompile(`kubectl annotate node NODE '([^=]+)=([^']+)'`).FindStringSubmatch(string(text))
	if m == nil || m[1] != kata.RefAnnotation {
		t.Fatalf("the page writes %q", m)
	}
	if _, err := kata.ParseRef(m[2]); err != nil {
		t.Error(err)
	}
}

// The page lists exactly the permissions in the manifest.
func TestKata_rightsAreThoseOfThePage(t *testing.T) {
	var documented []string
	for _, row := range kataTable(t, "| right to | verbs | in |") {
		documented = append(documented, row[0]+": "+row[1])
	}
	if diff := cmp.Diff(granted(t, "kata/rbac.yaml"), documented); diff != "" {
		t.Errorf("-manifest +page:\n%s", diff)
	}
}

// granted lists the rules of the roles in a manifest.
func granted(t *testing.T, file string) (list []string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for in := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var role struct {
			Rules []struct{ Resources, Verbs []string }
		}
		if err := in.Decode(&role); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		for _, r := range role.Rules {
			list = append(list, "`"+strings.Join(r.Resources, "`, `")+"`: "+strings.Join(r.Verbs, ", "))
		}
	}
	return list
}
