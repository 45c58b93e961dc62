package structured

import (
	"errors"
	"fmt"
)

// CheckMerge returns an error if undoing an edit line by line has damaged a TOML, YAML or JSON
// file. earlier is the text before the edit, current is the text now, and merged is the result of
// the undo.
//
// merged is damaged if it does not parse, or if a key has moved, as happens when the table header
// above it is removed. Files of other types, and files that were already invalid, are not checked.
func CheckMerge(file string, earlier, current, merged []byte) error {
	format := FormatOf(file)
	if format == "" {
		return nil
	}

	now, err := format.Parse(current)
	if err != nil {
		return nil // such as a list or a template, about which this package knows nothing
	}

	result, err := format.Parse(merged)
	if err != nil {
		return fmt.Errorf("if Keel's lines were removed, the file could not be parsed: %w", err)
	}

	if before, err := format.Parse(earlier); err == nil && result.hasKeyBeyond(before, now) {
		return errors.New("if Keel's lines were removed, a key that was added later would move to another table")
	}

	return nil
}

// hasKeyBeyond reports whether t has a key, at any depth, that both other tables lack.
func (t Table) hasKeyBeyond(a, b Table) bool {
	for name, value := range t {
		_, inA := a[name]
		_, inB := b[name]

		below, _ := value.(Table)
		belowA, _ := a[name].(Table)
		belowB, _ := b[name].(Table)

		if (!inA && !inB) || below.hasKeyBeyond(belowA, belowB) {
			return true
		}
	}

	return false
}
