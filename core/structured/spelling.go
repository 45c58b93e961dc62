package structured

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// A spelled value is a scalar that must be written exactly as the user spelled it, such as 0644, 1.30 or no. Some
// programs would read the normalized form (420, 1.3 or "no") differently. Comparisons use value, and edits write text.
type spelled struct {
	value any
	text  string
}

// oldBoolean matches the words that are booleans in YAML 1.1, but strings in YAML 1.2.
var oldBoolean = regexp.MustCompile(`^(?i:y|n|yes|no|on|off)$`)

// withSpelling takes a YAML node and its decoded value, and attaches the original text to each scalar that decoding
// would change, such as 0644 or 1.30. It modifies lists and tables in place.
func withSpelling(node *yaml.Node, value any) any {
	switch v := value.(type) {
	case int64, float64:
		if node.Kind == yaml.ScalarNode && node.Style == 0 && node.Value != Literal(v) {
			return spelled{v, node.Value}
		}
	case string:
		if node.Style == 0 && oldBoolean.MatchString(v) {
			return spelled{v, v}
		}
	case []any:
		for i, item := range node.Content {
			v[i] = withSpelling(item, v[i])
		}
	case Table:
		for entry := range slices.Chunk(node.Content, 2) {
			if item, ok := v[entry[0].Value]; ok {
				v[entry[0].Value] = withSpelling(entry[1], item)
			}
		}
	}

	return value
}

// Spell formats a value from ParseValue in the syntax of f, on one line.
func (f Format) Spell(value any) string { return literal(value, f) }

func (s spelled) in(f Format) string {
	_, isString := s.value.(string)
	if f == "" || (isString && f != YAML) {
		return Literal(s.value)
	}

	return s.text
}

// Check returns an error if the format cannot write a value from ParseValue as the user spelled it, such as 0644 in
// JSON. The error does not quote the value.
func (f Format) Check(value any) error {
	if f.Spell(value) == Literal(value) {
		return nil
	}

	if _, err := f.Set(nil, Key{"key"}, value); err != nil {
		return fmt.Errorf("the value has a number in a notation that %s does not support: put it in quotes, "+
			"or write it as a plain decimal",
			strings.ToUpper(string(f)))
	}

	return nil
}

// Source returns the value of a key exactly as it is written in a valid text, including comments. The result ok is
// false if the key is missing.
func (f Format) Source(text []byte, key Key) (source string, ok bool) {
	text = append(bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), '\n')
	if start, end, ok := f.syntax().span(text, key); ok {
		return string(text[start:end]), true
	}

	// The key may be in an inline table, where span cannot locate it. Format the parsed value instead.
	table, _ := f.Parse(text)

	if f == YAML && len(table) > 0 {
		root, _ := readRoot(text)
		table = withSpelling(root, table).(Table)
	}

	value, ok := table.Get(key)

	return f.Spell(value), ok
}

// Comparable wraps a decimal number from ParseValue so that Literal prints it exactly as it was
// written. Version 1.30 then differs from 1.3. Other values are returned unchanged.
func Comparable(value any) any {
	if s, ok := value.(spelled); ok && isFraction(s.value) {
		return verbatim(s.text)
	}

	return value
}

// Comparable restores the original digits of a decimal number that was parsed from key in text, so
// that version 1.30 does not compare equal to 1.3. Other values are returned unchanged.
func (f Format) Comparable(text []byte, key Key, value any) any {
	if !isFraction(value) {
		return value
	}

	source, _ := f.Source(text, key)
	digits, _, _ := strings.Cut(source, "#")

	if written, err := ParseValue(digits); err == nil && Literal(written) == Literal(value) {
		return Comparable(written)
	}

	return value
}

func isFraction(value any) bool {
	_, is := value.(float64)
	return is
}

// SetSource restores a value with its original spelling. It returns text with key set to source, an
// earlier result of Source. It fails if any other key would change, or if the new value, formatted
// by Literal, differs from literal.
func (f Format) SetSource(text []byte, key Key, source, literal string) ([]byte, error) {
	text, err := f.Set(text, key, "placeholder")
	if err != nil {
		return nil, err
	}

	table, err := f.Parse(text)
	if err != nil {
		return nil, err
	}

	table.set(key, verbatim(literal))

	return f.edit(text, key, table, func(text []byte) ([]byte, error) {
		start, end, ok := f.syntax().span(text, key)
		if !ok {
			return f.syntax().set(text, key, verbatim(source))
		}

		return splice(text, start, end, source), nil
	})
}

// A verbatim value is text that Literal and Spell write unchanged, without quotes.
type verbatim string
