package kata

import (
	"errors"
	"fmt"
	"testing"
)

func TestParseRecord_needsAKnownVersion(t *testing.T) {
	for _, version := range []int{0, FormatVersion, FormatVersion + 1} {
		err := parseRecord(fmt.Sprintf(`{"formatVersion": %d}`, version), nil)

		if (err == nil) != (version == FormatVersion) || errors.Is(err, ErrNewerFormat) != (version > FormatVersion) {
			t.Errorf("version %d: got %v", version, err)
		}
	}
}
