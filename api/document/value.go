package document

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"
)

// A Kind is the type of a Value, such as a mapping or a list.
type Kind uint8

// The kinds of values.
const (
	Scalar Kind = iota
	List
	Mapping
)

// A Value is one node of a parsed document (a scalar, a list or a mapping), with its position in the file. Do not
// change it: aliases share Values.
type Value struct {
	Kind  Kind
	plain bool // a scalar without quotes, block or tag
	// Tag is the short form of the YAML tag: !!str, !!int, !!map.
	Tag     string
	Text    string   // a scalar as written, without quotes and escapes
	Items   []*Value // of a List
	Entries []Entry  // of a Mapping, in document order; keys may be repeated
	// Line and Column are the position in the file, from 1. Column is 0 if the line is
	// enough: outside of {}, [] and JSON.
	Line   int
	Column int
}

// An Entry is a key of a Mapping with its value.
type Entry struct {
	Key   *Value
	Value *Value
}

// Get returns the value of the first matching key of a Mapping, or nil.
func (v *Value) Get(key string) *Value {
	if v == nil {
		return nil
	}

	i := slices.IndexFunc(v.Entries, func(e Entry) bool { return e.Key.Text == key })
	if i < 0 {
		return nil
	}

	return v.Entries[i].Value
}

// IsNull reports whether v is null.
func (v *Value) IsNull() bool { return v.Kind == Scalar && v.Tag == "!!null" }

// IsString reports whether every YAML reader takes v for a string. The API server reads
// YAML 1.1, where a plain yes or off is a boolean; in YAML 1.2 it is a string.
func (v *Value) IsString() bool {
	if v.Kind != Scalar || v.Tag != "!!str" {
		return false
	}

	isText := func(word string) bool { return strings.EqualFold(word, v.Text) }
	isOldBoolean := v.plain && slices.ContainsFunc([]string{"y", "n", "yes", "no", "on", "off"}, isText)

	return !isOldBoolean
}

// Scalar returns the value of a scalar under the core schema of YAML 1.2: nil, string,
// bool, int64 or float64. Dates, and numbers that fit neither int64 nor a finite
// float64, stay text. ok is false if Text does not match Tag.
func (v *Value) Scalar() (value any, ok bool) {
	switch v.Tag {
	case "!!null":
		return nil, true
	case "!!bool", "!!int", "!!float":
		n := yaml.Node{Kind: yaml.ScalarNode, Tag: v.Tag, Value: v.Text}
		if err := n.Decode(&value); err != nil {
			return nil, false
		}

		return v.number(value), true
	case "!!str", "!!timestamp", "!!merge":
		return v.Text, true
	}

	return nil, false
}

// number returns a bool or a number as one of Scalar's types.
func (v *Value) number(value any) any {
	switch n := value.(type) {
	case bool:
		return n
	case int:
		if v.Tag == "!!float" {
			return float64(n)
		}
		return int64(n)
	case float64:
		if v.Tag == "!!float" && !math.IsInf(n, 0) && !math.IsNaN(n) {
			return n
		}
	}

	return v.Text
}

// Plain returns v as Go values: those of Scalar, []any and map[string]any. Resolve
// merge keys first, see Merged.
func (v *Value) Plain() any {
	switch v.Kind {
	case List:
		items := make([]any, 0, len(v.Items))
		for _, item := range v.Items {
			items = append(items, item.Plain())
		}

		return items
	case Mapping:
		entries := make(map[string]any, len(v.Entries))
		for _, e := range v.Entries {
			entries[e.Key.Text] = e.Value.Plain()
		}

		return entries
	}

	value, _ := v.Scalar()
	return value
}

// A Path leads from a document to a value: keys of mappings, and "[2]" for the third
// item of a list.
type Path []string

// Item returns the path of an item in the list at p.
func (p Path) Item(i int) Path { return p.Key("[" + strconv.Itoa(i) + "]") }

// Key returns the path of a key in the mapping at p.
func (p Path) Key(name string) Path { return append(slices.Clip(p), name) }

// String formats the path: spec.services[2].
func (p Path) String() string {
	var b strings.Builder
	for i, name := range p {
		if _, ok := index(name); i > 0 && !ok {
			b.WriteByte('.')
		}

		if name == "" {
			name = `""`
		}

		b.WriteString(Printable(name))
	}

	return b.String()
}

// below reports whether p is other or a path below it.
func (p Path) below(other Path) bool {
	return len(p) >= len(other) && slices.Equal(p[:len(other)], other)
}

func index(name string) (i int, ok bool) {
	number, ok := strings.CutPrefix(name, "[")
	if !ok {
		return 0, false
	}

	i, err := strconv.Atoi(strings.TrimSuffix(number, "]"))
	return i, err == nil && i >= 0
}
