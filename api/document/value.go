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
// modify a Value, because an anchor and all its aliases share it.
type Value struct {
	Kind  Kind
	plain bool // true for a scalar that is not quoted, not a block and not tagged
	// Tag is the short form of the YAML tag: !!str, !!int, !!map.
	Tag     string
	Text    string   // the text of a Scalar, with quotes removed and escapes resolved
	Items   []*Value // the items of a List
	Entries []Entry  // the entries of a Mapping, in document order; keys may be repeated
	// Line and Column are the position in the file, counted from 1. Column is only set inside {}, [] and JSON.
	// Elsewhere it is 0, because the line is enough to find the value.
	Line   int
	Column int
}

// An Entry is a key of a Mapping with its value.
type Entry struct {
	Key   *Value
	Value *Value
}

// Get returns the value for a key of a Mapping, or nil if the key is missing or v is nil. If the key is repeated, Get
// returns the first value.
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

// IsString reports whether v is a string in both YAML 1.1 and YAML 1.2. The two versions differ: the Kubernetes API
// server reads YAML 1.1, where an unquoted yes or off is a boolean, while YAML 1.2 reads these words as strings.
func (v *Value) IsString() bool {
	if v.Kind != Scalar || v.Tag != "!!str" {
		return false
	}

	isText := func(word string) bool { return strings.EqualFold(word, v.Text) }
	isOldBoolean := v.plain && slices.ContainsFunc([]string{"y", "n", "yes", "no", "on", "off"}, isText)

	return !isOldBoolean
}

// Scalar returns the Go value of a scalar under the core schema of YAML 1.2: nil, string, bool, int64 or float64. Dates
// are returned as strings, and so are numbers that fit neither int64 nor a finite float64. The result ok is false if
// Tag is unknown, or Text is not valid for Tag.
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

// number converts a decoded bool or number to one of the types that Scalar returns.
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

// Plain converts v to ordinary Go values: []any for a list, map[string]any for a mapping, and the result of
// [Value.Scalar] for a scalar. It does not resolve merge keys (<<), so call [Value.Merged] first.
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

// A Path identifies a value in a document. Each element is the key of a mapping or a list index in brackets, such as
// "[2]" for the third item.
type Path []string

// Item returns the path of an item in the list at p.
func (p Path) Item(i int) Path { return p.Key("[" + strconv.Itoa(i) + "]") }

// Key returns the path of a key in the mapping at p.
func (p Path) Key(name string) Path { return append(slices.Clip(p), name) }

// String formats the path for a message, as in spec.services[2].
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

// below reports whether p equals the other path, or lies below it.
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
