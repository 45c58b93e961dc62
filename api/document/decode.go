package document

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// A Decoder decodes documents into structs. It is strict, and reports all problems at once.
//
// The yaml or json tag of a field names its key. A field without omitempty is required, and a key whose value is null
// is treated as missing. Values must match the type of the field:
//
//   - A string accepts only what every YAML version reads as a string. See [Value.IsString].
//   - A string type with the method Number also accepts a number, and stores it as it was written.
//   - A bool accepts true or false.
//   - A map[string]string accepts any key.
//   - A map type with the method AcceptsListsAndBools also accepts true, false and lists of strings as values. The
//     items of a list are joined with newlines.
//   - A slice type with the method AcceptsOne also accepts a mapping, as its only item.
//   - A *Value accepts any value.
type Decoder struct {
	// Secret keeps the text of the document out of error messages, except for the names of known keys.
	Secret bool
	// Optional makes every key optional.
	Optional bool
	// Scalars holds the parsers for custom types, such as durations.
	Scalars map[reflect.Type]ScalarType
}

// A ScalarType tells a Decoder how to parse a custom Go type, such as a duration, from the text of a YAML scalar.
type ScalarType struct {
	Must  string // the message for an invalid text, such as "must be a duration"
	Parse func(text string) (any, error)
}

// Ignored is the type of a field whose key is accepted and ignored.
type Ignored struct{}

// Refused is the type of a struct field whose key must not appear in a document. A Decoder reports the key as an
// error, with the reason from the field's "refuse" tag.
type Refused struct{}

// Decode decodes v into a struct, which is passed as a pointer, and returns all problems. Valid fields are set even if
// other fields have problems.
func (d Decoder) Decode(v *Value, into any) Problems {
	r := reader{Decoder: d}
	r.value(v, reflect.ValueOf(into).Elem(), make(Path, 0, usualDepth))
	return r.problems
}

// usualDepth is the typical nesting depth of a document. The decoder preallocates field paths of
// this length.
const usualDepth = 4

// A reader holds the state of one call of [Decoder.Decode]: the options, and the problems found so
// far. Its methods reuse the memory of their path argument, so a path must be copied before it is
// stored.
type reader struct {
	Decoder
	problems Problems
}

func (r *reader) fail(v *Value, code Code, path Path, reason string) {
	aboutKey := code == Unknown || code == Repeated
	hasSuspectKey := len(path) > 0 && (aboutKey || !isPlainKey(path[len(path)-1]))

	if r.Secret && hasSuspectKey {
		path = path[:len(path)-1] // the key may be a misplaced part of the secret
		if code == Repeated {
			reason = "a key " + reason
		}
	}

	r.problems = append(r.problems, Problem{
		Code:   code,
		Path:   append(Path(nil), path...),
		Line:   v.Line,
		Column: v.Column,
		Reason: reason,
	})
}

func (r *reader) value(v *Value, to reflect.Value, path Path) {
	scalar, known := r.Scalars[to.Type()]
	kind := to.Kind()
	switch {
	case known:
		r.scalar(v, to, path, scalar)
	case to.Type() == reflect.TypeFor[*Value]():
		to.Set(reflect.ValueOf(v))
	case kind == reflect.Pointer:
		to.Set(reflect.New(to.Type().Elem()))
		r.value(v, to.Elem(), path)
	case kind == reflect.Struct:
		r.fields(v, to, path)
	case kind == reflect.Map:
		r.texts(v, to, path)
	case kind == reflect.Slice:
		r.list(v, to, path)
	case kind == reflect.Bool:
		value, _ := v.Scalar()
		b, ok := value.(bool)
		if !ok {
			r.fail(v, WrongType, path, "must be true or false")
		}

		to.SetBool(b)
	case kind == reflect.Int || kind == reflect.Int64:
		value, _ := v.Scalar()
		n, ok := value.(int64)
		if !ok || to.OverflowInt(n) {
			r.fail(v, WrongType, path, "must be a whole number")
			return
		}

		to.SetInt(n)
	default:
		r.text(v, to, path)
	}
}

func (r *reader) scalar(v *Value, to reflect.Value, path Path, s ScalarType) {
	if v.Kind == Scalar {
		if value, err := s.Parse(v.Text); err == nil {
			to.Set(reflect.ValueOf(value))
			return
		}
	}

	r.fail(v, WrongType, path, s.Must)
}

func (r *reader) text(v *Value, to reflect.Value, path Path) {
	_, acceptsNumber := to.Interface().(interface{ Number() })
	isNumber := v.Tag == "!!int" || v.Tag == "!!float"

	accepted := v.IsString() || (acceptsNumber && isNumber)
	if !accepted {
		r.fail(v, WrongType, path, "must be a string"+r.hint(path, v))
		return
	}

	to.SetString(v.Text)
}

// texts decodes a mapping of strings to strings.
func (r *reader) texts(v *Value, to reflect.Value, path Path) {
	m := reflect.MakeMap(to.Type())
	_, lenient := to.Interface().(interface{ AcceptsListsAndBools() })

	r.keys(v, path, func(k, value *Value) {
		if !k.IsString() {
			r.fail(k, WrongType, path, "a key must be a string; put it in quotes")
			return
		}

		text := reflect.New(to.Type().Elem()).Elem()
		before := len(r.problems)
		at := append(path, k.Text)

		if lenient {
			value = r.asText(value, at)
		}

		r.value(value, text, at)

		if len(r.problems) == before {
			m.SetMapIndex(reflect.ValueOf(k.Text), text)
		}
	})

	to.Set(m)
}

// asText converts a boolean or a list of strings to a string Value, joining the items of a list with newlines. It
// returns any other value unchanged.
func (r *reader) asText(v *Value, path Path) *Value {
	if v.IsString() {
		return v
	}

	text := Value{Kind: Scalar, Tag: "!!str", Line: v.Line, Column: v.Column}
	scalar, _ := v.Scalar()

	if b, isBool := scalar.(bool); isBool {
		text.Text = strconv.FormatBool(b)
		return &text
	}

	if v.Kind != List {
		return v
	}

	var lines []string

	r.list(v, reflect.ValueOf(&lines).Elem(), path)
	text.Text = strings.Join(lines, "\n")

	return &text
}

func (r *reader) list(v *Value, to reflect.Value, path Path) {
	if _, acceptsOne := to.Interface().(interface{ AcceptsOne() }); acceptsOne && v.Kind != List {
		to.Set(reflect.MakeSlice(to.Type(), 1, 1))
		r.value(v, to.Index(0), path)

		return
	}

	if v.Kind != List {
		must := "must be a list"
		if to.Type().Elem().Kind() == reflect.String {
			must += ", as in [a, b]"
		}

		r.fail(v, WrongType, path, must)
		return
	}

	list := reflect.MakeSlice(to.Type(), len(v.Items), len(v.Items))
	for i, item := range v.Items {
		r.value(item, list.Index(i), path.Item(i))
	}

	to.Set(list)
}

// A field is a struct field with its name in documents.
type field struct {
	name     string
	required bool
	index    []int
	of       reflect.Type
}

// known caches the result of fieldsOf for each type, as encoding/json does.
var known sync.Map //nolint:gochecknoglobals // types never change

// fieldsOf returns the fields of a struct that have a name in documents, including
// those of embedded structs.
func fieldsOf(t reflect.Type) []field {
	if fields, ok := known.Load(t); ok {
		return fields.([]field)
	}

	fields := make([]field, 0, t.NumField())
	for i := range t.NumField() {
		f := t.Field(i)
		name, options, _ := strings.Cut(cmp.Or(f.Tag.Get("yaml"), f.Tag.Get("json")), ",")
		switch {
		case name != "" && name != "-":
			required := !strings.Contains(options, "omitempty")
			fields = append(fields, field{name: name, required: required, index: f.Index, of: f.Type})
		case f.Anonymous:
			for _, inner := range fieldsOf(f.Type) {
				inner.index = slices.Concat(f.Index, inner.index)
				fields = append(fields, inner)
			}
		}
	}

	known.Store(t, fields)
	return fields
}

// fields decodes the YAML mapping v into the struct to, and reports unknown keys and missing
// required keys.
func (r *reader) fields(v *Value, to reflect.Value, path Path) {
	fields := fieldsOf(to.Type())
	given := map[string]bool{}

	if v.Kind != Mapping && len(path) > 0 {
		r.fail(v, WrongType, path, "must be a mapping of keys to values"+r.known("", fields))
		return
	}

	isMapping := r.keys(v, path, func(k, value *Value) {
		for _, f := range fields {
			if f.name == k.Text {
				r.field(k, value, to, f, append(path, f.name))
				given[f.name] = given[f.name] || !value.IsNull()
				return
			}
		}

		// In flow style, the rest of an unquoted secret after a comma is parsed as a key.
		maySpillSecret := slices.ContainsFunc(fields, func(f field) bool { return f.name == "sensitive" })
		if value.IsNull() && maySpillSecret {
			r.fail(k, Unknown, path, "has an unknown key without a value: quote values that contain a comma")
			return
		}

		r.fail(k, Unknown, path.Key(k.Text), "unknown key"+r.known(k.Text, fields))
	})

	for _, f := range fields {
		if isMapping && f.required && !r.Optional && !given[f.name] {
			r.fail(v, Missing, path.Key(f.name), "is missing")
		}
	}
}

func (r *reader) field(k, value *Value, to reflect.Value, f field, path Path) {
	switch {
	case f.of == reflect.TypeFor[Refused]():
		r.fail(k, Invalid, path, to.Type().FieldByIndex(f.index).Tag.Get("refuse"))
	case f.of == reflect.TypeFor[Ignored](), value.IsNull():
		return
	default:
		r.value(value, to.FieldByIndex(f.index), path)
	}
}

// known returns the advice for an "unknown key" error: the list of valid keys and, if key looks
// like a typo, the key that was probably meant.
func (r *reader) known(key string, fields []field) string {
	var names, read []string
	for _, f := range fields {
		if f.of != reflect.TypeFor[Refused]() {
			names = append(names, f.name)
		}
		if f.of != reflect.TypeFor[Refused]() && f.of != reflect.TypeFor[Ignored]() {
			read = append(read, f.name)
		}
	}

	list := "; valid keys are " + strings.Join(read, ", ")
	if near := Nearest(key, names); key != "" && near != "" && !r.Secret {
		return fmt.Sprintf(", did you mean %s?%s", near, list[1:])
	}

	return list
}

// keys calls a function for every entry of a mapping. If v is not a mapping, it reports a problem and returns false.
func (r *reader) keys(v *Value, path Path, each func(k, value *Value)) bool {
	if v.Kind != Mapping {
		r.fail(v, WrongType, path, "must be a mapping of keys to values")
		return false
	}

	eachKey(v, path, r.fail, func(k, value *Value) {
		if k.Tag == "!!merge" {
			r.fail(k, WrongType, path, "merge keys (<<) are not supported here; write the keys out")
			return
		}

		each(k, value)
	})

	return true
}

// eachKey calls a function for every entry of a mapping, in order. It skips repeated keys and keys that are not
// scalars. It reports the skipped keys to the fail callback, unless that callback is nil.
func eachKey(v *Value, path Path, fail func(*Value, Code, Path, string), each func(k, value *Value)) {
	if fail == nil {
		fail = func(*Value, Code, Path, string) {}
	}

	lines := map[string]int{}
	for _, e := range v.Entries {
		first, repeated := lines[e.Key.Text]

		switch {
		case e.Key.Kind != Scalar:
			fail(e.Key, WrongType, path, "a key must be a string; put it in quotes")
		case repeated:
			fail(e.Key, Repeated, path.Key(e.Key.Text), fmt.Sprintf("is duplicated, first in line %d", first))
		default:
			lines[e.Key.Text] = e.Key.Line
			each(e.Key, e.Value)
		}
	}
}

// hint returns the end of an error message that tells the user how to write v as a string. It quotes only short values,
// such as a mode, a port or a boolean, because a longer value may be a secret.
func (r *reader) hint(path Path, v *Value) string {
	switch {
	case v.Kind == Mapping && len(v.Entries) > 0 && v.Entries[0].Key.Kind == Mapping: // {{ .Node.Name }}
		return ", put a template in quotes"
	case v.Kind == List:
		return `, as in "a,b"`
	case v.Kind != Scalar:
		return ""
	}

	key := ""
	if len(path) > 0 {
		key = path[len(path)-1]
	}

	if _, item := index(key); item || key == "" {
		return ", put it in double quotes"
	}

	switch {
	case r.Secret:
		return ", put it in double quotes"
	case len(v.Text) > 5, v.Text == "" && !v.IsNull(): // such as !x, which is a tag
		return fmt.Sprintf(", put the value of %s in double quotes", Printable(key))
	case v.IsNull():
		return fmt.Sprintf(`, write %s: ""`, Printable(key))
	case key == "ensure" && v.Tag != "!!int" && v.Tag != "!!float":
		return ", write ensure: present or ensure: absent"
	}

	asText := fmt.Sprintf("%s: %q", Printable(key), v.Text)
	switch strings.ToLower(v.Text) { // a boolean of YAML 1.1
	case "yes", "on":
		return fmt.Sprintf(`, write %s: "true", or %s if it is text`, Printable(key), asText)
	case "no", "off":
		return fmt.Sprintf(`, write %s: "false", or %s if it is text`, Printable(key), asText)
	}

	return ", write " + asText
}

// isPlainKey reports whether a key consists only of characters that are valid in the keys of a ConfigMap or Secret. It
// also allows the brackets of a list index.
func isPlainKey(key string) bool {
	return !strings.ContainsFunc(key, func(r rune) bool {
		return !strings.ContainsRune("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.[]", r)
	})
}
