package nodeagent

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/template"
)

// rows returns the first cells of the table whose heading begins with head, without
// quotes. A cell with several names gives each of them.
func rows(t *testing.T, page, head string) (names []string) {
	t.Helper()
	text, err := os.ReadFile("../../../docs/reference/" + page)
	if err != nil {
		t.Fatal(err)
	}
	_, table, ok := strings.Cut(string(text), "\n| "+head+" |")
	if !ok {
		t.Fatalf("%s has no table that begins with %q", page, head)
	}
	for _, line := range strings.Split(table, "\n")[2:] {
		if !strings.HasPrefix(line, "|") {
			break
		}
		first, _, _ := strings.Cut(line[1:], "|")
		for _, quoted := range regexp.MustCompile("`[^`]+`").FindAllString(first, -1) {
			names = append(names, strings.Trim(quoted, "`"))
		}
	}
	return names
}

// fields lists the JSON names of a struct's fields.
func fields(v any) (names []string) {
	for _, f := range reflect.VisibleFields(reflect.TypeOf(v)) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		names = append(names, name)
	}
	return names
}

func TestDocs_tablesEqualTheCode(t *testing.T) {
	if diff := cmp.Diff(fields(v1alpha1.NodeConfigSpec{}), rows(t, "nodeconfig.md", "spec field")); diff != "" {
		t.Errorf("fields of the spec (-code +page):\n%s", diff)
	}
	if diff := cmp.Diff(fields(v1alpha1.NodeStatus{}), rows(t, "node-agent.md", "field")); diff != "" {
		t.Errorf("fields of the status (-code +page):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"direct", "nsenter", "chroot", "auto"}, rows(t, "node-agent.md", "`--exec-mode`")); diff != "" {
		t.Errorf("exec modes (-code +page):\n%s", diff)
	}
}

func TestDocs_functionsOfTemplates(t *testing.T) {
	page := rows(t, "nodeconfig.md", "function")
	slices.Sort(page)
	if diff := cmp.Diff(template.Functions(), page); diff != "" {
		t.Errorf("functions (-code +page):\n%s", diff)
	}
}

// The page lists every message of a status.
func TestDocs_messages(t *testing.T) {
	text, err := os.ReadFile("../../../docs/concepts/node-agent.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"configuration applied", "configuration applied, services restarted", "services restarted", "configuration in place", nodeconfig.Suspended, nodeconfig.Excluded} {
		if !strings.Contains(string(text), "`"+want+"`") {
			t.Errorf("the page lacks the message %q", want)
		}
	}
}
