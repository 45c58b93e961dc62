package explain

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/tlspu/keel/cmd/cli/internal/output"
)

// width is the width of the text, in columns.
const width = 80

// Text returns the page that documents the field, in the layout of kubectl explain. The path locates the field within
// the kind, and is empty for the kind itself.
func (f Field) Text(kind string, path []string) string {
	var page strings.Builder

	fmt.Fprintf(&page, "KIND:  %s\n", kind)

	if len(path) > 0 {
		fmt.Fprintf(&page, "FIELD: %s\n", f.heading(strings.Join(path, ".")))
	}

	page.WriteString("\nDESCRIPTION:\n")
	f.writeDetails(&page, "  ")

	if len(f.Fields) > 0 {
		page.WriteString("\nFIELDS:")
	}

	for _, field := range f.Fields {
		fmt.Fprintf(&page, "\n  %s\n", field.heading(field.Name))
		field.writeDetails(&page, "    ")
	}

	return page.String()
}

func (f Field) heading(name string) string {
	heading := fmt.Sprintf("%s <%s>", name, f.Type)
	if f.Required {
		heading += " -required-"
	}

	return heading
}

func (f Field) writeDetails(page *strings.Builder, indent string) {
	paragraphs := strings.Split(f.Description, "\n\n")

	if len(f.Values) > 0 {
		words := make([]string, len(f.Values))
		for i, value := range f.Values {
			words[i] = literal(value)
		}

		paragraphs = append(paragraphs, "Values: "+strings.Join(words, ", "))
	}

	if f.Default != nil {
		paragraphs = append(paragraphs, "Default: "+literal(f.Default))
	}

	for _, paragraph := range paragraphs {
		for _, line := range output.Wrap(paragraph, width-len(indent)) {
			page.WriteString(indent + line + "\n")
		}
	}
}

// literal returns a value as it is written in a document.
func literal(value any) string {
	if text, ok := value.(string); ok {
		return text
	}

	data, _ := json.Marshal(value) // it was decoded from JSON

	return string(data)
}
