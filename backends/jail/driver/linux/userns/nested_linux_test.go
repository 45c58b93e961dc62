package userns

import (
	"strings"
	"testing"

	"github.com/moby/sys/user"
)

func TestLastID(t *testing.T) {
	for text, want := range map[string]int64{
		"0 0 4294967295":                        2147483647,
		"0 100000 65536":                        65535,
		"0 100000 44\n44 44 1\n45 100045 65491": 65535,
		"0 100000 65536\n70000 1000 1":          65535,
	} {
		mappings, err := user.ParseIDMap(strings.NewReader(text))
		if got := lastID(mappings); got != want || err != nil {
			t.Errorf("%q: got %d, %v, want %d", text, got, err, want)
		}
	}
}
