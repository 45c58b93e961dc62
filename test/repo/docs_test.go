package repo

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// section returns the text below a heading, up to the next one of its level.
func section(t *testing.T, file, heading string) string {
	t.Helper()
	_, rest, ok := strings.Cut(read(t, file), "\n"+heading+"\n")
	if !ok {
		t.Fatalf("%s has no %q", file, heading)
	}
	level, _, _ := strings.Cut(heading, " ")
	text, _, _ := strings.Cut(rest, "\n"+level+" ")
	return text
}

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
