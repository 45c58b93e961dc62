package jail_test

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	apidoc "github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
)

func readPage(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/reference/jail.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// examples returns the documents on the page, one of each kind.
func examples(t *testing.T) []*apidoc.Value {
	t.Helper()
	var all []*apidoc.Value
	for _, part := range strings.Split(readPage(t), "```yaml\n")[1:] {
		text, _, _ := strings.Cut(part, "```\n")
		v, err := apidoc.ReadOne([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, v)
	}
	return all
}

// readAs returns the errors of a document of a kind.
func readAs(t *testing.T, kind string, text []byte) error {
	t.Helper()
	v, err := apidoc.ReadOne(text)
	if err != nil {
		t.Fatal(err)
	}
	switch kind {
	case apijail.Kind:
		_, err = apijail.Read(v)
	case apijail.ServiceKind:
		_, err = apijail.ReadService(v)
	case apijail.IngressKind:
		_, err = apijail.ReadIngress(v)
	case apijail.SecretKind:
		_, err = apijail.ReadSecret(v)
	default:
		t.Fatalf("unknown kind %s", kind)
	}
	return err
}

func TestPage_examplesAreValid(t *testing.T) {
	var kinds []string
	for _, v := range examples(t) {
		kind := v.Get("kind").Text
		kinds = append(kinds, kind)
		text, err := json.Marshal(v.Plain())
		if err != nil {
			t.Fatal(err)
		}
		if err := readAs(t, kind, text); err != nil {
			t.Errorf("%s: %v", kind, err)
		}
	}
	if diff := cmp.Diff([]string{"Jail", "Service", "Ingress", "Secret"}, kinds); diff != "" {
		t.Error(diff)
	}
}

// fieldTable returns the table of the spec's fields. Both probes have the same fields.
func fieldTable() string {
	var table strings.Builder
	table.WriteString("| Field | Description | A change |\n|---|---|---|\n")

	for _, doc := range apijail.SpecFields() {
		if strings.HasPrefix(doc.Path, "livenessProbe.") {
			continue
		}

		description := doc.Description
		if doc.Required {
			description = "Required. " + description
		}
		if doc.Default != "" {
			description += " Default: `" + doc.Default + "`."
		}

		fmt.Fprintf(&table, "| `%s` | %s | %s |\n", doc.Path, description, doc.Change)
	}

	return table.String()
}

func TestPage_fieldTableIsFresh(t *testing.T) {
	page := readPage(t)
	committed := regexp.MustCompile(`\| Field \| Description \| A change \|\n(\|.*\n)*`).FindString(page)

	if *update {
		page = strings.Replace(page, committed, fieldTable(), 1)
		if err := os.WriteFile("../../docs/reference/jail.md", []byte(page), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}

	if diff := cmp.Diff(committed, fieldTable()); diff != "" {
		t.Errorf("run go test ./backends/jail -update (-file +made):\n%s", diff)
	}
}
