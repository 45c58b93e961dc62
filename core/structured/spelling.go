package structured

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"
)

// A spelled value is a scalar that some programs would read differently in its usual form, such as 0644,
// 1.30 or no. It is compared by its value, and written as its text.
type spelled struct {
	value any
	text  string
}

// oldBoolean matches what is a boolean in YAML 1.1, and a string in 1.2.
var oldBoolean = regexp.MustCompile(`^(?i:y|n|yes|no|on|off)$`)

// withSpelling returns the value of a node, in which such scalars keep their text.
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

// Spell returns a value from ParseValue as the format writes it, on one line.
func (f Format) Spell(value any) string { return literal(value, f) }

func (s spelled) in(f Format) string {
	_, isString := s.value.(string)
	if f == "" || (isString && f != YAML) {
		return Literal(s.value)
	}

	return s.text
}

// Check returns an error if the format cannot write a value from ParseValue as it was given. The error does
// not quote the value.
func (f Format) Check(value any) error {
	if f.Spell(value) == Literal(value) {
		return nil
	}

	if _, err := f.Set(nil, Key{"key"}, value); err != nil {
		return fmt.Errorf("has a number that %s cannot write in this way: put it in quotes, or write it as a plain decimal",
			strings.ToUpper(string(f)))
	}

	return nil
}

// Source returns the value of a key exactly as it is written in a valid text, including comments. ok is false if the
// key is missing.
func (f Format) Source(text []byte, key Key) (source string, ok bool) {
	text = append(bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), '\n')
	if start, end, ok := f.syntax().span(text, key); ok {
		return string(text[start:end]), true
	}

	// It may be in an inline table.
	table, _ := f.Parse(text)

	if f == YAML && len(table) > 0 {
		root, _ := readRoot(text)
		table = withSpelling(root, table).(Table)
	}

	value, ok := table.Get(key)

	return f.Spell(value), ok
}

// Comparable returns a value from ParseValue such that its Literal has all digits of a decimal fraction:
// version 1.30 is not 1.3.
func Comparable(value any) any {
	if s, ok := value.(spelled); ok && isFraction(s.value) {
		return verbatim(s.text)
	}

	return value
}

// Comparable is like the function Comparable, for the value of a key in a text.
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

// SetSource returns a text in which a key has a value from Source. It fails unless the result has the given
// Literal there, and all other keys as they were.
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

// A verbatim value is its own Literal.
type verbatim string
