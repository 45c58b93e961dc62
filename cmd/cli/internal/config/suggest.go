package config

import (
	"fmt"
	"strings"

	apidoc "github.com/tlspu/keel/api/document"
)

// withNearest adds a suggestion to the log attributes of a warning: the known name that is most similar to the given
// one.
func withNearest(name string, known []string, attrs ...any) []any {
	if near := Nearest(name, known); near != "" {
		attrs = append(attrs, "nearest", near)
	}
	return attrs
}

// Hint returns an error suffix that suggests a similar name or lists the known ones.
func Hint(name string, known []string) string {
	if near := Nearest(name, known); near != "" {
		return fmt.Sprintf(" (did you mean %s?)", near)
	}
	return fmt.Sprintf(" (known: %s)", strings.Join(known, ", "))
}

// Nearest returns the known name that the user probably meant, or "". If no known name is similar to the whole name,
// Nearest tries the part before the first dot, so that "apply.root" suggests "apply".
func Nearest(name string, known []string) string {
	if near := apidoc.Nearest(name, known); near != "" {
		return near
	}

	top, _, _ := strings.Cut(strings.ToLower(name), ".")
	return apidoc.Nearest(top, known)
}
