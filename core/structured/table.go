package structured

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// A Key is the path to a value, from the outermost table.
type Key []string

var (
	bareName = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)
	// keyName matches the first name of a key, and the dot after it.
	keyName = regexp.MustCompile(`^\s*(?:([A-Za-z0-9_-]+)|"([^"\\\pC]+)"|'([^'\pC]+)')\s*(\.?)`)
)

// CutKey parses the key at the start of a text, and returns it with the rest of the text. Keys are written as in TOML
// for all formats, such as plugins."io.containerd.grpc.v1.cri".sandbox_image.
func CutKey(text string) (key Key, rest string, ok bool) {
	for utf8.ValidString(text) {
		match := keyName.FindStringSubmatch(text)
		if match == nil {
			break
		}

		key = append(key, match[1]+match[2]+match[3])
		text = text[len(match[0]):]

		if match[4] == "" {
			return key, text, true
		}
	}

	return nil, "", false
}

// ParseKey parses a text that consists of exactly one key. See CutKey for the syntax.
func ParseKey(text string) (Key, error) {
	key, rest, ok := CutKey(text)
	if !ok || rest != "" {
		return nil, errors.New(`is not a key: separate names with dots, and quote those that contain one, as in a."b.c".d`)
	}

	return key, nil
}

// String returns the key as in TOML.
func (k Key) String() string {
	names := make([]string, len(k))

	for i, name := range k {
		switch {
		case bareName.MatchString(name):
			names[i] = name
		case strings.ContainsAny(name, `"\`) && !strings.Contains(name, "'"):
			names[i] = "'" + name + "'"
		default:
			names[i] = quote(name)
		}
	}

	return strings.Join(names, ".")
}

func (k Key) parent() Key { return k[:len(k)-1] }

func (k Key) name() string { return k[len(k)-1] }

func (k Key) hasPrefix(prefix Key) bool {
	return len(prefix) <= len(k) && slices.Equal(k[:len(prefix)], prefix)
}

// A Table is a TOML table, a YAML mapping or a JSON object. Its values are Tables, []any, strings, bools, int64,
// float64, nil, or a type that formats itself, such as a date.
type Table map[string]any

// Get returns the value of a key.
func (t Table) Get(key Key) (value any, exists bool) {
	value = t

	for _, name := range key {
		parent, _ := value.(Table)

		value, exists = parent[name]
		if !exists {
			return nil, false
		}
	}

	return value, true
}

// editable is like Get, but returns an error if changing the key would destroy other data. That is the case if the key
// is a table that is not empty, or if one of its parents is not a table.
func (t Table) editable(key Key) (value any, exists bool, err error) {
	for n := 1; n < len(key); n++ {
		parent, _ := t.Get(key[:n])
		if _, isTable := parent.(Table); parent != nil && !isTable {
			return nil, false, fmt.Errorf("%s is not a table, so it has no key %s", key[:n], key[n:])
		}
	}

	value, exists = t.Get(key)
	if table, _ := value.(Table); len(table) > 0 {
		return nil, false, fmt.Errorf("%s is a table: name the keys in it", key)
	}

	return value, exists, nil
}

func (t Table) set(key Key, value any) {
	for _, name := range key.parent() {
		if _, isTable := t[name].(Table); !isTable {
			t[name] = Table{}
		}

		t = t[name].(Table)
	}

	t[key.name()] = value
}

func (t Table) remove(key Key) {
	parent, _ := t.Get(key.parent())
	if table, isTable := parent.(Table); isTable {
		delete(table, key.name())
	}
}

func (t Table) dropEmptyParents(key Key) {
	for n := len(key) - 1; n > 0; n-- {
		parent, _ := t.Get(key[:n])
		if table, isTable := parent.(Table); isTable && len(table) == 0 {
			t.remove(key[:n])
		}
	}
}

// nested wraps a value in one table for each component of the key. For the key a.b, it returns {a: {b: value}}.
func nested(key Key, value any) any {
	for _, name := range slices.Backward(key) {
		value = Table{name: value}
	}

	return value
}

// ParseValue reads a string, number, boolean or list that is written as in YAML, on one line. The
// error does not quote the text.
func ParseValue(text string) (any, error) {
	const advice = `write a number, true or false, a "quoted" or plain string, or a list such as [a, b]`

	var node yaml.Node
	if err := yaml.Unmarshal([]byte(text), &node); err != nil || len(node.Content) == 0 {
		return nil, errors.New("the text is not a value: " + advice)
	}

	root := node.Content[0]
	if root.LineComment+root.HeadComment+root.FootComment != "" {
		return nil, errors.New("the text has a comment: if the # is part of a string, put the string in quotes")
	}

	var decoded any
	if root.Tag == "!!timestamp" {
		decoded = root.Value
	} else if err := root.Decode(&decoded); err != nil {
		return nil, errors.New("the text is not a value: " + advice)
	}

	value := normalize(decoded)
	if _, isTable := value.(Table); isTable || !isPortable(value) {
		return nil, errors.New("the text is a table, or not valid in all formats: " + advice)
	}

	return withSpelling(root, value), nil
}

// isPortable reports whether all three formats can represent a value.
func isPortable(value any) bool {
	isNotPortable := func(item any) bool { return !isPortable(item) }

	switch v := value.(type) {
	case string:
		return utf8.ValidString(v)
	case bool, int64:
		return true
	case float64:
		return !math.IsNaN(v) && !math.IsInf(v, 0)
	case []any:
		return !slices.ContainsFunc(v, isNotPortable)
	case Table:
		return !slices.ContainsFunc(slices.Collect(maps.Values(v)), isNotPortable)
	default:
		return false
	}
}

// normalize converts what a parser returns to the types of a Table.
func normalize(value any) any {
	switch v := value.(type) {
	case map[string]any:
		table := make(Table, len(v))
		for name, item := range v {
			table[name] = normalize(item)
		}

		return table
	case map[any]any:
		table := make(Table, len(v))
		for name, item := range v {
			table[fmt.Sprint(name)] = normalize(item)
		}

		return table
	case []any:
		list := make([]any, len(v))
		for i, item := range v {
			list[i] = normalize(item)
		}

		return list
	case int:
		return int64(v)
	case json.Number:
		if n, err := v.Int64(); err == nil {
			return n
		}
		if n, err := v.Float64(); err == nil && strings.ContainsAny(v.String(), ".eE") {
			return n
		}
	}

	return value
}

// Literal formats a value on one line, as in JSON. Two values have the same Literal only if they are equal, so it is
// used to compare them.
func Literal(value any) string {
	return literal(value, "")
}

// literal formats a value in the syntax of f. If f is "", it returns the canonical form for comparisons.
func literal(value any, f Format) string {
	var items []string

	switch v := value.(type) {
	case nil:
		return "null"
	case spelled:
		return v.in(f)
	case string:
		return quote(v)
	case float64:
		return formatFloat(v)
	case []any:
		for _, item := range v {
			items = append(items, literal(item, f))
		}

		return "[" + strings.Join(items, ", ") + "]"
	case Table:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			entry := quote(name) + ": "
			if f == TOML {
				entry = Key{name}.String() + " = "
			}

			items = append(items, entry+literal(v[name], f))
		}

		return "{" + strings.Join(items, ", ") + "}"
	default:
		return fmt.Sprint(v)
	}
}

// formatFloat formats n, and appends ".0" to a whole number so that it is not read back as an integer.
func formatFloat(n float64) string {
	text := strconv.FormatFloat(n, 'f', -1, 64)
	if strings.ContainsAny(text, ".IN") { // Inf and NaN
		return text
	}

	return text + ".0"
}

// quote returns text in double quotes, using only the escapes that all three formats understand.
func quote(text string) string {
	var quoted strings.Builder

	for _, r := range text {
		switch {
		case r == '"', r == '\\':
			quoted.WriteString(`\` + string(r))
		case r == '\n':
			quoted.WriteString(`\n`)
		case r <= 0xFFFF && !strconv.IsPrint(r):
			fmt.Fprintf(&quoted, `\u%04X`, r)
		default:
			quoted.WriteRune(r)
		}
	}

	return `"` + quoted.String() + `"`
}
