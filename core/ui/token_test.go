package ui

import (
	"os"
	"strings"
	"testing"
)

func TestToken_refusesAWeakFile(t *testing.T) {
	o := Options{TokenFile: t.TempDir() + "/token"}
	if _, err := o.token(t.Context()); err == nil {
		t.Error("a missing file is accepted")
	}

	long := strings.Repeat("a", 26)
	for content, valid := range map[string]bool{long + "\n": true, long[1:]: false, "": false, long + "/" + long: false} {
		if err := os.WriteFile(o.TokenFile, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		if _, err := o.token(t.Context()); (err == nil) != valid {
			t.Errorf("%q: got %v, want valid = %v", content, err, valid)
		}
	}
}

func TestToken_isRandomByDefault(t *testing.T) {
	first, _ := Options{}.token(t.Context())
	second, _ := Options{}.token(t.Context())

	if first == second || len(first) < 26 {
		t.Errorf("tokens %q and %q", first, second)
	}
}
