// Package fieldtable keeps the tables of fields on a reference page fresh.
//
// A comment above each table names its top-level fields:
//
//	<!-- Generated table of: image command args -->
package fieldtable

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/golden"
)

var tablePattern = regexp.MustCompile(`(<!-- Generated table of: (.*) -->\n\n)(?:\|.*\n)*`)

// A Field is a row of a table.
type Field struct {
	Path  string // such as env[].name
	Cells []string
}

func (f Field) topLevel() string {
	name, _, _ := strings.Cut(f.Path, ".")

	return strings.TrimSuffix(name, "[]")
}

// Check fails the test unless the tables of a page have exactly these fields. columns are the
// headings of their Cells. With -update, it rewrites the tables.
func Check(t *testing.T, path string, columns []string, fields []Field) {
	t.Helper()

	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	var listed []string
	fresh := tablePattern.ReplaceAllStringFunc(string(data), func(table string) string {
		match := tablePattern.FindStringSubmatch(table)
		names := strings.Fields(match[2])
		listed = append(listed, names...)

		return match[1] + render(names, columns, fields)
	})

	for _, field := range fields {
		if name := field.topLevel(); !slices.Contains(listed, name) {
			t.Errorf("%s: add %s to one of the comments \"Generated table of\", and run this test with -update", path, name)
			listed = append(listed, name)
		}
	}

	golden.Check(t, path, fresh)
}

func render(names, columns []string, fields []Field) string {
	var table strings.Builder
	table.WriteString("| Field | " + strings.Join(columns, " | ") + " |\n")
	table.WriteString(strings.Repeat("|---", len(columns)+1) + "|\n")

	for _, name := range names {
		for _, field := range fields {
			if field.topLevel() == name {
				table.WriteString("| `" + field.Path + "` | " + strings.Join(field.Cells, " | ") + " |\n")
			}
		}
	}

	return table.String()
}
