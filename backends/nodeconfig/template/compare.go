package template

import (
	"bytes"
	"encoding/json"
	"unicode/utf8"

	"github.com/Masterminds/semver/v3"
	"gopkg.in/yaml.v3"
)

// eq reports whether the first argument equals any of the others. All arguments must have the same type.
func (r *Run) eq(v any, others ...any) (bool, error) {
	if len(others) == 0 {
		return false, failure("eq", "there is nothing to compare with")
	}

	for _, other := range others {
		if same, err := r.same("eq", v, other); err != nil || same {
			return same, err
		}
	}

	return false, nil
}

func (r *Run) ne(v, other any) (bool, error) {
	same, err := r.same("ne", v, other)
	return !same, err
}

func (r *Run) same(function string, a, b any) (bool, error) {
	_, ok := scalar(a)
	if !ok || kind(a) != kind(b) {
		return false, failure(function, "%s and %s cannot be compared", kind(a), kind(b))
	}

	if isNumber(a) {
		return number(a) == number(b), nil
	}

	s, _ := a.(string)
	return a == b, r.budget.spend(len(s))
}

// ordered returns the named comparison function: lt, le, gt or ge. The function accepts only numbers, because as
// strings "9" would come after "10".
func (r *Run) ordered(name string) func(a, b any) (bool, error) {
	return func(a, b any) (bool, error) {
		if !isNumber(a) || !isNumber(b) {
			return false, failure(name, "%s and %s cannot be ordered: convert strings with int first", kind(a), kind(b))
		}

		x := number(a)
		y := number(b)
		switch name {
		case "lt":
			return x < y, nil
		case "le":
			return x <= y, nil
		case "gt":
			return x > y, nil
		}

		return x >= y, nil
	}
}

// semverCompare reports whether a version meets a constraint such as ">=1.30-0", as in
// Helm.
func (r *Run) semverCompare(constraint, version string) (bool, error) {
	const limit = 256 // bytes
	if len(constraint) > limit || len(version) > limit {
		return false, failure("semverCompare", "the constraint or the version is longer than %d bytes", limit)
	}

	c, err := semver.NewConstraint(constraint)
	if err != nil {
		return false, failure("semverCompare", "the constraint is not valid, write one like >=1.30-0")
	}

	v, err := semver.NewVersion(version)
	if err != nil {
		return false, failure("semverCompare", "the text is not a semantic version like 1.30.2")
	}

	return c.Check(v), r.budget.spend(len(constraint) + len(version))
}

func isNumber(v any) bool { return kind(v) == "a number" }

// number converts an int or a float64 to a float64, so that the two types can be compared.
func number(v any) float64 {
	switch v := v.(type) {
	case int:
		return float64(v)
	case float64:
		return v
	}

	return 0
}

// len returns the number of bytes in a string, or the number of elements in a list or map.
func (r *Run) len(v any) (int, error) {
	switch v := v.(type) {
	case string:
		return len(v), nil
	case []string:
		return len(v), nil
	case []map[string]string:
		return len(v), nil
	case map[string]string:
		return len(v), nil
	case *object:
		return len(v.values()), nil
	}

	return 0, failure("len", "%s has no length", kind(v))
}

// index returns the element of a list at a zero-based position, or the value of a map for a key. Several keys are
// applied in turn, so index v "a" "b" is v["a"]["b"].
func (r *Run) index(v any, keys ...any) (any, error) {
	for _, key := range keys {
		name, isName := key.(string)
		n, isNumber := key.(int)
		switch list := v.(type) {
		case container, map[string]string:
			if !isName {
				return nil, failure("index", "%s cannot be indexed by number", kind(v))
			}

			part, err := r.field(list, name)
			if err != nil {
				return nil, failure("index", "%v", err)
			}

			v = part
		case []string:
			if !isNumber || n < 0 || n >= len(list) {
				return nil, failure("index", "index out of range 0 to %d", len(list)-1)
			}

			v = list[n]
		case []map[string]string:
			if !isNumber || n < 0 || n >= len(list) {
				return nil, failure("index", "index out of range 0 to %d", len(list)-1)
			}

			v = list[n]
		default:
			return nil, failure("index", "%s cannot be indexed", kind(v))
		}
	}

	return v, nil
}

// hasKey reports whether a map has a key, a group of facts has a value, or an optional
// ConfigMap or Secret exists. An unknown fact is an error.
func (r *Run) hasKey(v any, key string) (bool, error) {
	switch v := v.(type) {
	case container:
		return v.has(key)
	case map[string]string:
		_, ok := v[key]
		return ok, nil
	}

	return false, failure("hasKey", "%s has no keys", kind(v))
}

// plain prepares a value for the JSON and YAML encoders, by converting a ConfigMap or Secret to a map. It also checks
// that all text is UTF-8, and charges the value's size to the budget.
func (r *Run) plain(function string, v any) (any, error) {
	size := 0
	valid := true

	count := func(s string) {
		size = add(size, 16+len(s))
		valid = valid && utf8.ValidString(s)
	}

	countMap := func(m map[string]string) {
		for key, value := range m {
			count(key)
			count(value)
		}
	}

	switch list := v.(type) {
	case []string:
		for _, s := range list {
			count(s)
		}
	case []map[string]string:
		for _, m := range list {
			countMap(m)
		}
	case map[string]string:
		countMap(list)
	case *object:
		v = list.values()
		countMap(list.values())
	default:
		s, ok := scalar(v)
		if !ok {
			return nil, failure(function, "%s cannot be encoded", kind(v))
		}

		count(s)
	}

	switch {
	case !valid:
		return nil, failure(function, "the value contains text that is not UTF-8")
	case size > MaxOutput:
		return nil, tooLong(function)
	}

	return v, r.budget.spend(size)
}

// toJSON encodes a value as JSON.
func (r *Run) toJSON(v any) (string, error) {
	v, err := r.plain("toJson", v)
	if err != nil {
		return "", err
	}

	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)

	if enc.Encode(v) != nil {
		return "", failure("toJson", "the value cannot be encoded")
	}

	return r.budget.result("toJson", string(bytes.TrimSuffix(b.Bytes(), []byte("\n"))))
}

// toYAML encodes a value as YAML without the final newline.
func (r *Run) toYAML(v any) (string, error) {
	v, err := r.plain("toYaml", v)
	if err != nil {
		return "", err
	}

	b, err := yaml.Marshal(v)
	if err != nil {
		return "", failure("toYaml", "the value cannot be encoded")
	}

	return r.budget.result("toYaml", string(bytes.TrimSuffix(b, []byte("\n"))))
}
