package repo

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// No file names a mirror or registry of a certain machine, or the path of a checkout.
func TestFiles_nameNoMachine(t *testing.T) {
	checkout, err := filepath.Abs(top)
	if err != nil {
		t.Fatal(err)
	}
	hosts := regexp.MustCompile(`\b(deb|security|ftp|httpredir|snapshot)(\.[a-z]{2})?\.debian\.org\b|\bproxy\.golang\.org\b|\bregistry\.npmjs\.org\b`)
	files(t, func(name string) {
		text := read(t, name)
		for line := range strings.Lines(text) {
			if strings.Contains(line, ".org") && hosts.MatchString(line) { // the pattern alone is slow
				t.Errorf("%s names %s", name, hosts.FindString(line))
			}
		}
		// Elsewhere a checkout may be at a path that the examples use, such as /app.
		if os.Getenv("CI") == "true" && strings.Contains(text, checkout+"/") {
			t.Errorf("%s names the checkout, %s", name, checkout)
		}
	})
}
