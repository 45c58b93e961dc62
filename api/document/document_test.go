package document

import (
	"runtime"
	"strings"
	"testing"
)

func TestRead(t *testing.T) {
	tests := []struct {
		name, text string
		want       string // value of key "a" in each document
		wantErr    string
	}{
		{"nothing", "", "", ""},
		{"one", "a: x\n", "x", ""},
		{"a stream with an empty one", "a: x\n---\n# nothing\n---\na: y\n", "x y", ""},
		{"a mark at the start of JSON", "\ufeff{\"a\":\"\u2028\"}", "\u2028", ""},
		{"an anchor of another document", "a: &a x\n---\na: *a\n", "", "line 3: an alias refers to an anchor of another document; define the anchor in this document"},
		{"documents without a separator", "{\"a\":\"x\"}\n{\"a\":\"y\"}\n", "", "not valid YAML: line 1: did not find expected <document start>; separate documents with ---"},
		{"a later version of YAML", "%YAML 1.2\n---\na: x\n", "", "not valid YAML: found incompatible YAML document; remove the %YAML directive"},
		{"a mark at the start", "\ufeffa: x\n", "x", ""},
		{"JSON with escapes that YAML does not know", `{"a":"\ud83d\ude00\\\/\u00e9\n\""}`, "😀\\/é\n\"", ""},
		{"characters in JSON that YAML does not take as they are", "{\"a\":\"\u007f\u0085\u009f\u2028\u2029\ufeff\ufffe\uffff\U0001ffff\"}", "\u007f\u0085\u009f\u2028\u2029\ufeff\ufffe\uffff\U0001ffff", ""},
		{"JSON that is not UTF-8", "{\"a\":\"\u007f\xff\"}", "", "not valid YAML: invalid leading UTF-8 octet"},
		{"a list in JSON", "[\"\\/\"]", "?", ""},
		{"no JSON", `{a: "\/"}`, "", "not valid YAML: found unknown escape character"},
		{"half a pair", `{"a":"\ud83d"}`, "", "not valid YAML: found invalid Unicode character escape code"},
		{"JSON in a stream (C2)", "---\n{\"a\":\"1\u0085\u2028\u2029\"}\n---\n{\"a\":\"\u0085\"}\n...\n---\na: x\n", "1\u0085\u2028\u2029 \u0085 x", ""},
		{"NEL in a block (C3)", "a: |\n  x\u0085  y\n", "", `line 2: holds U+0085, which YAML reads as the end of a line; write "\u0085" in double quotes, or use contentBase64`},
		{"CR LF in a block (C3)", "b: 1\r\na: |\r\n  x\r\n", "", "line 3: a line of a block (| or >) ends in CR, which YAML reads as LF; save the file with LF, or use contentBase64"},
		{"CR alone (C3)", "a: |\r  x\r", "", "line 1: the line contains a CR without LF, which YAML reads as LF; save the file with LF, or use contentBase64"},
		{"CR LF outside a block", "a: x\r\nb: |-\r\n  y\r\n", "x", ""},
		{"a tab (C13)", "b:\n\ta: x\n", "", "not valid YAML: line 2: a tab, indent with spaces"},
		{"a tab in a block (C13)", "b:\n  a: |\n\t  x\n", "", "not valid YAML: line 3: a tab, indent with spaces"},
		{"a tab behind spaces (C13)", "b:\n  a: x\n \tc: x\n", "", "not valid YAML: line 3: a tab, indent with spaces"},
		{"a character that begins no value (C1)", "b: x\na: @hunter2\n", "", "not valid YAML: line 2: found character that cannot start any token; put a value that begins with @, ` or % in quotes"},
		{"an alias of nothing (C1)", "a: *hunter2\n", "", "not valid YAML: an alias (*) refers to an anchor (&) that is not defined; put a value that begins with * in quotes"},
		{"an alias in what it stands for", "a: &a [*a]\n", "", "line 1: an alias refers to itself"},
		{"deep", strings.Repeat("[", 65) + strings.Repeat("]", 65), "", "line 1: lists and mappings are nested deeper than 64 levels"},
		{"a broken end spoils all", "a: x\n---\na: [\n", "", "not valid YAML: line 3: did not find expected node content"},
		{"a List, as kubectl prints it", "apiVersion: v1\nitems:\n- a: x\n- a: y\nkind: List\nmetadata: {resourceVersion: ''}\n---\na: z\n", "x y z", ""},
		{"an empty List", "apiVersion: v1\nitems: []\nkind: List\n", "", "line 2: items: is empty"},
		{"a List without items", "apiVersion: v1\nkind: List\n", "", "line 1: items: is missing"},
		{"items that are none", "apiVersion: v1\nkind: List\nitems: {a: x}\n", "", "line 3: items: must be a list"},
		{"a List with more than items", "apiVersion: v1\nkind: List\nitems: [{a: x}]\nitems: [{a: y}]\nhunter2: x\n", "",
			"line 4: a key is duplicated, first in line 3\nline 5: unknown key; valid keys are apiVersion, kind, items"},
		{"a directive that a parser compares with all others (B12)", "%TAG !a! b\n%TAG !b! b\n---\na: x\n", "", "the file contains a %TAG directive; remove it, and the tags that need it"},
		{"UTF-16", "\xff\xfea\x00", "", "the file is UTF-16, not UTF-8; save the file as UTF-8"},
		{"no text", "\x00\x01", "", "not valid YAML: control characters are not allowed"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			docs, err := Read([]byte(tt.text))
			switch {
			case err != nil && err.Error() != tt.wantErr, err == nil && tt.wantErr != "":
				t.Fatalf("error %v, want %q", err, tt.wantErr)
			case err != nil && docs != nil:
				t.Errorf("%d documents beside an error", len(docs))
			}
			var values []string
			for _, v := range docs {
				value := "?"
				if v.Kind == Mapping {
					value = v.Entries[0].Value.Text
				}
				values = append(values, value)
			}
			if got := strings.Join(values, " "); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

// TestRead_bounds: reading 16 MiB needs at most ten times as much memory.
func TestRead_bounds(t *testing.T) {
	const size = 16 << 20
	for name, item := range map[string]string{"list": "a,", "block": "-\n", "nested": "[],", "keys": "? \n", "comments": "#\n", "mappings": "{a: },", "aliases": "*a,"} {
		t.Run(name, func(t *testing.T) {
			text := strings.Repeat(item, size/len(item))
			if strings.HasSuffix(item, ",") {
				text = "[&a x," + text + "]"
			}
			within(t, text, "but the limit is 262144")
		})
	}
	for name, tt := range map[string]struct{ text, want string }{
		"as many values as are read": {"[" + strings.Repeat("a,", maxMarks/2) + strings.Repeat("x", size-maxMarks) + "]", "line 1: the document holds more than 100000 values; split it into several documents"},
		"tabs":                       {"a:\n" + strings.Repeat("\t\n", size/2-2), "not valid YAML: line 2: a tab, indent with spaces"},
		"CR LF":                      {"a: |\r\n" + strings.Repeat("\n", size-10) + " b\r\n", "line 16777208: a line of a block (| or >) ends in CR"},
	} {
		t.Run(name, func(t *testing.T) { within(t, tt.text, tt.want) })
	}
}

// within reads an invalid text and limits the memory that this takes.
func within(t *testing.T, text, want string) {
	t.Helper()
	file := []byte(text)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := Read(file)
	runtime.ReadMemStats(&after)
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("error %v, want %s", err, want)
	}
	if got := after.TotalAlloc - before.TotalAlloc; got > 10*uint64(len(text)) {
		t.Errorf("allocates %d bytes for %d", got, len(text))
	}
}

func FuzzRead(f *testing.F) {
	f.Add([]byte("a: x\n---\nb: [1]\n"))
	f.Add([]byte(`{"a":"\ud83d\ude00\/"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		docs, err := Read(text)
		if err != nil {
			return
		}
		for _, v := range docs {
			if v.IsNull() || v.Line < 1 {
				t.Errorf("document %+v", v)
			}
			v.Merged()
			var into struct {
				A []map[string]string `json:"a"`
			}
			Decoder{}.Decode(v, &into)
		}
	})
}
