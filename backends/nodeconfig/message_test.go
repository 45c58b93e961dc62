package nodeconfig

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestTruncate(t *testing.T) {
	for _, tt := range []struct{ name, give, want string }{
		{"short", "in order", "in order"},
		{"as long as may be", strings.Repeat("a", 256), strings.Repeat("a", 256)},
		{"one byte more", strings.Repeat("a", 257), strings.Repeat("a", 253) + "…"},
		{"inside a letter", strings.Repeat("ü", 200), strings.Repeat("ü", 126) + "…"},
		{"inside a wide letter", strings.Repeat("😀", 100), strings.Repeat("😀", 63) + "…"},
		{"no text", "a\xff", "a\uFFFD"},
		{"what steers a terminal", "a\x1b[2Jb\rc\u202ed\te\nf", `a\x1b[2Jb\rc\u202ed e f`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := Truncate(tt.give, v1alpha1.MaxMessage)
			if got != tt.want || len(got) > v1alpha1.MaxMessage || !utf8.ValidString(got) {
				t.Errorf("Truncate = %q (%d bytes), want %q", got, len(got), tt.want)
			}
		})
	}
}
