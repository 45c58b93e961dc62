package file

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/structured"
)

// A setting is a key of a TOML, YAML or JSON file, together with its declared value.
type setting struct {
	key   structured.Key
	value any // nil if the key must be removed
}

// readSetting parses one line of the parameter "set". If the absent argument is true, it parses a line of the parameter
// "remove" instead. The error does not quote the line, because it may be secret.
func readSetting(line string, absent bool) (setting, error) {
	if absent {
		key, err := structured.ParseKey(line)
		return setting{key: key}, err
	}

	key, rest, _ := structured.CutKey(line)

	text, ok := strings.CutPrefix(rest, "=")
	if !ok {
		return setting{}, errors.New(`is not of the form key = value, such as a."b.c".d = 1`)
	}

	value, err := structured.ParseValue(strings.TrimSpace(text))
	if err != nil {
		return setting{}, fmt.Errorf("cannot read the value after =: %w", err)
	}

	return setting{key: key, value: value}, nil
}

// String formats the setting as a line of the parameter "set" or "remove".
func (s setting) String() string {
	if s.value == nil {
		return s.key.String()
	}

	return s.key.String() + " = " + structured.YAML.Spell(s.value)
}

func (s setting) overlaps(other setting) bool {
	common := min(len(s.key), len(other.key))
	return slices.Equal(s.key[:common], other.key[:common])
}
