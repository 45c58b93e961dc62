package conf

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParseAliases(t *testing.T) {
	aliases := ParseAliases(`# comment
postmaster:    root
Root: ops@example.org,
	# comment inside
	second@example.org , admin

  (a comment, too) , last@example.org
"odd: name": "|/usr/bin/vacation root, x", /dev/null
quoted: "a \"b\""
list: :include:/etc/list
root: never@example.org
empty:
no colon
`)
	got := map[string][]string{}
	for name, a := range aliases {
		got[name] = a.Recipients
		if (a.Err != nil) != (a.Recipients == nil) {
			t.Errorf("%s: %+v", name, a)
		}
	}
	want := map[string][]string{
		"postmaster": {"root"},
		"root":       {"ops@example.org", "second@example.org", "admin", "last@example.org"},
		"odd: name":  {"|/usr/bin/vacation root, x", "/dev/null"},
		"quoted":     nil,
		"list":       {":include:/etc/list"},
		"nocolon":    nil,
		"empty":      nil,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func FuzzParseAliases(f *testing.F) {
	f.Add("root: a@example.org, \"b c\" (d)\n x\n\\\n\"a:b\":c\n")
	f.Fuzz(func(t *testing.T, text string) {
		size := 0
		aliases := ParseAliases(text)
		for name, a := range aliases {
			size += len(name) + len(strings.Join(a.Recipients, ""))
		}
		if size > 4*len(text) { // a lower case letter may be longer
			t.Errorf("%d bytes of %d", size, len(text))
		}
	})
}
