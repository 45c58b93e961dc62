package drift

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Canon converts a value to one of the types that a Field may hold. Integers become int64, float32 becomes float64,
// lists of scalars become []string, and a nil list becomes an empty list. A value of a legal type is returned
// unchanged. For a value that cannot be converted, Canon returns an Unknown of kind Bug.
func Canon(v any) any {
	switch v := v.(type) {
	case nil, string, bool, int64, Secret, Unknown, Skip, Mismatch:
		return v
	case float64:
		return canonFloat(v)
	case float32:
		return canonFloat(float64(v))
	case int:
		return int64(v)
	case int8:
		return int64(v)
	case int16:
		return int64(v)
	case int32:
		return int64(v)
	case uint8:
		return int64(v)
	case uint16:
		return int64(v)
	case uint32:
		return int64(v)
	case uint:
		return canonUint(uint64(v))
	case uint64:
		return canonUint(v)
	case []string:
		if v == nil {
			return []string{}
		}
		return v
	case []any:
		return canonList(v)
	}

	return Unknown{Bug, fmt.Sprintf("a value of type %T cannot be compared", v)}
}

// canonFloat rejects NaN, which does not equal itself.
func canonFloat(f float64) any {
	if math.IsNaN(f) {
		return Unknown{Bug, "a value that is not a number (NaN) cannot be compared"}
	}
	return f
}

func canonUint(u uint64) any {
	if u > math.MaxInt64 {
		return Unknown{Bug, fmt.Sprintf("the number %d is too large to be compared", u)}
	}
	return int64(u)
}

func canonList(list []any) any {
	out := make([]string, 0, len(list))
	for i, item := range list {
		switch c := Canon(item).(type) {
		case string:
			out = append(out, c)
		case bool, int64, float64:
			out = append(out, Text(c))
		default:
			return Unknown{Bug, fmt.Sprintf("item %d of a list is of type %T, not a plain value", i, item)}
		}
	}

	return out
}

// Text formats a value for display: "nothing" for nil, list items joined by ", ",
// "(empty)" for an empty list, "(withheld)" for a Secret, the reason for an Unknown or
// a Skip.
func Text(v any) string {
	switch v := Canon(v).(type) {
	case nil:
		return "nothing"
	case string:
		return v
	case bool:
		return strconv.FormatBool(v)
	case int64:
		return strconv.FormatInt(v, 10)
	case float64:
		return strconv.FormatFloat(v, 'g', -1, 64)
	case []string:
		if len(v) == 0 {
			return "(empty)"
		}
		return strings.Join(v, ", ")
	case Secret:
		return v.String()
	case Unknown:
		return v.Reason
	case Skip:
		return v.Reason
	case Mismatch:
		return v.Description
	}

	return "" // unreachable: Canon returns no other type
}

// equal compares two canonical values.
func equal(a, b any) bool {
	switch a := a.(type) {
	case []string:
		b, ok := b.([]string)
		return ok && slices.Equal(a, b)
	case Skip, Mismatch:
		return false
	}

	return a == b
}
