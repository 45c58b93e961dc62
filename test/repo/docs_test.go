package repo

import (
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
		if host := hosts.FindString(text); host != "" && name != "test/repo/docs_test.go" {
			t.Errorf("%s names %s", name, host)
		}
		if strings.Contains(text, checkout+"/") {
			t.Errorf("%s names the checkout, %s", name, checkout)
		}
	})
}
