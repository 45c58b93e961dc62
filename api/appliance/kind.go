package appliance

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/tlspu/keel/api/document"
)

// A kind is the type of a field in an appliance's spec. It says how the field's values are
// validated, and how they are normalized for comparison.
type kind struct {
	// schema is the JSON Schema that corresponds to check.
	schema schema
	// check returns a validation message for a non-null value, or "" if it is valid.
	check func(v *document.Value) string
	// normalize returns the form in which a value is compared. If normalize is nil, white space is trimmed.
	normalize func(string) string
	// display hides the secret parts of an item of a list.
	display func(string) string

	// item is the element kind of a list.
	item     *kind
	nonEmpty bool
	set      bool // ignore the order of items
	// records marks a list of mappings, whose fields have their rows under "*". key names the field that identifies an
	// item, such as public_key. If key is empty, the whole list is compared as one value.
	records bool
	key     string

	// required is the message for a missing value, or "" if the field is optional.
	required string
	// name validates the map keys that "*" matches.
	name *kind
	// defaultValue applies if the field is omitted.
	defaultValue any
	// deprecatedName is the key's former name, if any.
	deprecatedName string
	// secretRef marks values that may reference a secret file.
	secretRef bool
}

// normalizedBy returns a copy of the field type k whose values are passed through form before they
// are compared.
func normalizedBy(form func(string) string, k kind) kind {
	k.normalize = form
	return k
}

// zone normalizes a time zone, so that Etc/UTC equals UTC.
func zone(s string) string { return strings.TrimPrefix(strings.TrimSpace(s), "Etc/") }

// locale normalizes a locale's character set as libc does, so that pt_PT.UTF-8 equals pt_PT.utf8.
func locale(s string) string {
	language, rest, _ := strings.Cut(strings.TrimSpace(s), ".")
	set, modifier, _ := strings.Cut(rest, "@")
	return language + "." + strings.ReplaceAll(strings.ToLower(set), "-", "") + "@" + modifier
}

func required(k kind) kind {
	k.required = "is missing"
	return k
}

func withDefault(value any, k kind) kind {
	k.defaultValue = value
	return k
}

func renamed(was string, k kind) kind {
	k.deprecatedName = was
	return k
}

func named(name, k kind) kind {
	k.name = &name
	return k
}

// listOf returns the field type for an ordered list of items. When two lists are compared,
// duplicates are ignored, and an empty list equals a missing one.
func listOf(item kind) kind { return kind{item: &item} }

// setOf returns the field type for a list whose order is ignored in comparisons.
func setOf(item kind) kind { return kind{item: &item, set: true} }

// nonEmpty makes the list kind k require at least one item.
func nonEmpty(k kind) kind {
	k.nonEmpty = true
	return k
}

// records returns the field type for a list of YAML mappings. by names the key that identifies an
// item, such as public_key. If by is empty, the whole list is compared as one value.
func records(by string) kind { return kind{records: true, key: by} }

// section returns the field type for a YAML mapping that only groups other fields, each of which is
// defined separately.
func section() kind { return kind{} }

func anything() kind {
	return kind{schema: schema{}, check: func(*document.Value) string { return "" }}
}

// anyScalar accepts a scalar of any type.
func anyScalar() kind {
	return kind{
		schema: schema{"not": schema{"type": []string{"object", "array"}}},
		check: func(v *document.Value) string {
			return unless(v.Kind == document.Scalar && !v.IsNull(), "must be a scalar")
		},
	}
}

func version() kind {
	msg := fmt.Sprintf("must be %d", Version)
	return kind{
		required: msg,
		schema:   schema{"const": Version},
		check: func(v *document.Value) string {
			return unless(scalar(v) == int64(Version), msg)
		},
	}
}

func boolean() kind {
	return kind{
		schema: schema{"type": "boolean"},
		check: func(v *document.Value) string {
			_, ok := scalar(v).(bool)
			return unless(ok, "must be true or false"+yamlBoolHint(v, "; %s is a string"))
		},
	}
}

// integer accepts an integer from low to high.
func integer(low, high int64) kind {
	return kind{
		schema: schema{"type": "integer", "minimum": low, "maximum": high},
		check: func(v *document.Value) string {
			n, ok := scalar(v).(int64)
			return unless(ok && low <= n && n <= high, fmt.Sprintf("must be an integer from %d to %d", low, high))
		},
	}
}

// positiveNumber accepts a number greater than 0 and less than limit. A limit of 0 means
// no upper bound.
func positiveNumber(limit float64) kind {
	msg := "must be a number greater than 0"
	limits := schema{"type": "number", "exclusiveMinimum": 0}
	if limit > 0 {
		msg += fmt.Sprintf(" and less than %v", limit)
		limits["exclusiveMaximum"] = limit
	}

	return kind{
		schema: limits,
		check: func(v *document.Value) string {
			n, ok := number(v)
			belowLimit := limit == 0 || n < limit
			return unless(ok && n > 0 && belowLimit, msg)
		},
	}
}

// enum accepts one of the given strings.
func enum(words ...string) kind {
	last := len(words) - 1
	msg := "must be " + strings.Join(words[:last], ", ") + " or " + words[last]

	return kind{
		schema: schema{"enum": words},
		check: func(v *document.Value) string {
			s, ok := scalar(v).(string)
			return unless(ok && slices.Contains(words, s), msg+yamlBoolHint(v, "; YAML 1.1 parses %s as a boolean"))
		},
	}
}

// matching accepts a string that matches the regular expression as a whole. Any other value is rejected with the given
// message.
func matching(expression, msg string) kind {
	expression = "^(?:" + expression + ")$"
	compiled := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })

	shape := schema{"type": "string", "pattern": expression}

	return text(shape, msg, func(s string) bool { return compiled().MatchString(s) })
}

// text accepts a string that passes the given test function. Messages never quote the value, which may be a misplaced
// secret.
func text(s schema, msg string, ok func(string) bool) kind {
	return kind{
		schema: s,
		check: func(v *document.Value) string {
			switch {
			case v.Kind != document.Scalar || !ok(v.Text):
				return msg + yamlBoolHint(v, "; YAML 1.1 parses %s as a boolean")
			case v.IsString():
				return ""
			}

			return "must be in double quotes" + yamlBoolHint(v, ": YAML 1.1 parses a plain %s as a boolean")
		},
	}
}

// skipOr returns a field type that accepts the keyword "skip" as well as the values of k. msg is
// the error message for anything else.
func skipOr(k kind, msg string) kind {
	k = either(matching("[Ss][Kk][Ii][Pp]", msg), k)
	k.normalize = lower
	return k
}

// either returns a field type that accepts any value that k or other accepts. An invalid value gets
// the error message of k.
func either(k, other kind) kind {
	return kind{
		secretRef: other.secretRef,
		schema:    schema{"anyOf": []schema{k.schema, other.schema}},
		check: func(v *document.Value) string {
			if other.check(v) == "" {
				return ""
			}
			return k.check(v)
		},
	}
}

// secret accepts a reference to a secret, written as {file: PATH}. The file argument validates PATH. If the generate
// argument is true, {generate: true} is accepted too.
func secret(file kind, generate bool) kind {
	path := maps.Clone(file.schema)
	path["description"] = "The path of the file that contains the secret. The file must be accessible only to its owner."

	keys := schema{"file": path}
	msg := "must contain only the key file, as in {file: PATH}"
	if generate {
		keys["generate"] = schema{"const": true, "description": "Generates a random value at first boot."}
		msg = "exactly one of file, generate is required"
	}

	return kind{
		secretRef: true,
		schema: schema{
			"type":                 "object",
			"properties":           keys,
			"additionalProperties": false,
			"minProperties":        1,
			"maxProperties":        1,
		},
		check: func(v *document.Value) string {
			if v.Kind != document.Mapping {
				return "must be a mapping: use a file reference instead of a literal secret"
			}
			if len(v.Entries) != 1 || keys[v.Entries[0].Key.Text] == nil {
				return msg
			}

			entry := v.Entries[0]
			if entry.Key.Text == "generate" {
				return unless(scalar(entry.Value) == true, "generate must be true")
			}

			problem := file.check(entry.Value)
			return unless(problem == "", "file "+problem)
		},
	}
}

// comparable converts a field's value to a canonical form, so that equivalent values, such as 3306
// and "3306", are equal. In a list, it converts each item and removes duplicates.
func (k kind) comparable(value any) any {
	form := k.normalize
	if k.item != nil {
		form = k.item.normalize
	}
	if form == nil {
		form = strings.TrimSpace
	}

	switch value := value.(type) {
	case string, bool, int64, float64:
		return form(fmt.Sprint(value)) // so 3306 equals "3306", and 2.0 equals 2
	case []string:
		seen := map[string]bool{}
		items := []string(nil)
		for _, item := range value {
			item = form(item)
			if !seen[item] {
				seen[item] = true
				items = append(items, item)
			}
		}

		if k.set {
			slices.Sort(items)
		}
		if items != nil {
			return items
		}

		return nil
	}

	return value
}

func unless(ok bool, msg string) string {
	if ok {
		return ""
	}
	return msg
}

// yamlBoolHint formats a hint for an unquoted yes, no, on or off, which YAML 1.1 parses
// as a boolean. It returns "" for other values.
func yamlBoolHint(v *document.Value, format string) string {
	if v.Kind != document.Scalar || v.Tag != "!!str" || v.IsString() {
		return ""
	}
	return fmt.Sprintf(format, v.Text)
}

// scalar returns the Go value of a YAML scalar, or nil if v is nil, a list or a mapping.
func scalar(v *document.Value) any {
	if v == nil || v.Kind != document.Scalar {
		return nil
	}

	value, _ := v.Scalar()
	return value
}

func number(v *document.Value) (n float64, ok bool) {
	switch n := scalar(v).(type) {
	case int64:
		return float64(n), true
	case float64:
		return n, true
	}

	return 0, false
}

// lower normalizes names and keywords to lower case without trailing dots.
func lower(s string) string {
	return strings.ToLower(strings.TrimRight(strings.TrimSpace(s), "."))
}
