package structured

import (
	"errors"
	"fmt"
)

// CheckMerge returns an error if a line-based revert has damaged a structured file. The merged argument is the result
// of merging lines of the file's earlier text into its current text.
//
// The result is damaged if it does not parse, or has a key that neither text had. The latter happens when a table's
// header is removed, and the keys below it become part of another table. CheckMerge accepts any result if the file's
// name implies no Format, or if the current text is not valid in that format.
func CheckMerge(file string, earlier, current, merged []byte) error {
	format := FormatOf(file)
	if format == "" {
		return nil
	}

	now, err := format.Parse(current)
	if err != nil {
		return nil //nolint:nilerr // such as a list or a template, about which this package knows nothing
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
