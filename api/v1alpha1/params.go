package v1alpha1

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// Params are the parameters of a resource, such as path and mode for a file. The handler receives every value as a
// string: a YAML boolean becomes "true" or "false", and a list of strings becomes one line for each entry.
//
// A number is an error, because YAML changes it before Keel sees it: 0644 becomes 420, and 1.10 becomes 1.1.
type Params map[string]string

// AcceptsListsAndBools is a marker method. It makes a document.Decoder accept booleans and lists of strings as values,
// in addition to strings.
func (Params) AcceptsListsAndBools() {}

// notAString is stored in place of a value of an unsupported type, such as a number, so that check can report the value
// later.
const notAString = "\x00not a string"

// UnmarshalJSON converts each value to a string. A value of an unsupported type is not an error here, because one bad
// object would then keep a client from listing any NodeConfig. NodeConfig.Validate reports the value instead. A null
// value means "not set", as it does for the other fields of an object on an API server.
func (p *Params) UnmarshalJSON(data []byte) error {
	var values map[string]any
	if err := json.Unmarshal(data, &values); err != nil || values == nil {
		return err
	}

	*p = make(Params, len(values))
	for key, value := range values {
		if value != nil {
			(*p)[key] = paramText(value)
		}
	}

	return nil
}

func paramText(value any) string {
	switch value := value.(type) {
	case string:
		return value
	case bool:
		return strconv.FormatBool(value)
	case []any:
		lines := make([]string, len(value))

		for i, entry := range value {
			line, ok := entry.(string)
			if !ok {
				return notAString
			}

			lines[i] = line
		}

		return strings.Join(lines, "\n")
	default:
		return notAString
	}
}

func (p Params) check(ps *document.Problems, at document.Path) {
	atMost(ps, at, len(p), MaxParams)

	for _, key := range slices.Sorted(maps.Keys(p)) {
		if p[key] == notAString {
			ps.Add(at.Key(key), "must be a string, a boolean or a list of strings: put a number in double quotes")
		}
	}
}
