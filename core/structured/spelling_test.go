package structured

import (
	"strings"
	"testing"
)

func TestSet_keepsTheSpelling(t *testing.T) {
	for _, tt := range []struct {
		format Format
		text   string
		value  string
		want   string // empty: refused
	}{
		{YAML, "a:\n  b: 1\n", "0644", "a:\n  b: 0644\n"},
		{YAML, "a:\n  b: 1\n", `[1.30, no, "no"]`, "a:\n  b: [1.30, no, \"no\"]\n"},
		{YAML, "a: {b: 1, c: 0644, d: on}", "2", `a: {"b": 2, "c": 0644, "d": on}`},
		{TOML, "a.b = 1", "[1.30, 0o644, no]", `a.b = [1.30, 0o644, "no"]`},
		{JSON, `{"a": {"b": 1}}`, "1.30", `{"a": {"b": 1.30}}`},
		{TOML, "", "0644", ""},
		{JSON, "", "0644", ""},
	} {
		value, err := ParseValue(tt.value)
		if err != nil {
			t.Fatal(err)
		}

		got, err := tt.format.Set([]byte(tt.text), Key{"a", "b"}, value)
		if refused := tt.format.Check(value) != nil; string(got) != tt.want || refused != (tt.want == "") {
			t.Errorf("%+v: got %q, %v", tt, got, err)
		}
	}
}

func TestSetSource_restoresEveryByte(t *testing.T) {
	key := Key{"a", "b"}

	for text, format := range map[string]Format{
		"a:\n  b: no # why\nc: 1\n": YAML,
		"a:\r\n  b: 'x'":            YAML,
		"a:\n  b:\n  c: 1\n":        YAML,
		"a:\n  b: |\n    text\n":    YAML,
		`a: {"b": 0644}`:            YAML,
		"a:\n  b:\n  # first\n  - x # one\n  - y\n  c: 1\n": YAML,
		"[a]\nb = [\n  'x', # one\n] # end\n":               TOML,
		"a.b = 2020-01-01\n":                                TOML,
		"a = {b = 1, c = 2}\n":                              TOML,
		"{\"a\": {\"b\": [\n 1.30\n]}}":                     JSON,
	} {
		table, _ := format.Parse([]byte(text))
		value, _ := table.Get(key)
		source, _ := format.Source([]byte(text), key)
		edited, _ := format.Set([]byte(text), key, "new")

		if got, err := format.SetSource(edited, key, source, Literal(value)); string(got) != text {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
		if _, err := format.SetSource(edited, key, source, "7"); err == nil {
			t.Errorf("%q: a source with another value is accepted", text)
		}
	}
}

func TestParse_refusesWhatWouldTakeHours(t *testing.T) {
	if _, err := YAML.Parse([]byte("a: [" + strings.Repeat("1,", maxItems) + "]")); err == nil {
		t.Error("no error")
	}
}
