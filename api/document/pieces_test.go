package document

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestParseInPieces_agreesWithOneParser(t *testing.T) {
	documents := []string{
		"", "# nothing", "a:", "? a", "- a\n-", "plain\nlines", "{a: [b, c]}", "a: b\n...", "a: b\r\nc: d\r",
		"a: |+\n  text\n\n", "a: |\n  ---\n  text", "|\ntext", "a: |\r\n  text\r", "\ufeffa: b",
		"a: &x b", "a: *x", `a: "open`, `closed"`, "[a,", "b]", "\ta: b", "...\n%YAML 1.1",
		"kind: List\napiVersion: v1\nitems: [{a: b}]", "kind: List",
	}

	for _, first := range documents {
		for _, second := range documents {
			text := []byte(strings.Join([]string{"first: 1", first, second, "last: 1"}, "\n---\n"))
			if pieces := cut(text, 0); len(pieces) != 4 {
				t.Fatalf("%q has %d pieces", text, len(pieces))
			}

			want, wantErr := piece{text: text}.parse()
			got, err := parseInPieces(text, 0)

			if !reflect.DeepEqual(got, want) || fmt.Sprint(err) != fmt.Sprint(wantErr) {
				t.Errorf("%q is read differently: got the error %v, want %v", text, err, wantErr)
			}
		}
	}
}
