package document

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

type ports string

func (ports) Number() {}

type inner struct {
	Name string   `json:"name"`
	Tags []string `json:"tags,omitempty"`
}

type sample struct {
	Text    string            `json:"text"`
	On      bool              `json:"on,omitempty"`
	Count   int               `json:"count,omitempty"`
	Port    ports             `yaml:"port,omitempty"`
	Map     map[string]string `json:"map,omitempty"`
	List    []inner           `json:"list,omitempty"`
	Pointer *inner            `json:"pointer,omitempty"`
	Every   time.Duration     `json:"every,omitempty"`
	Free    Ignored           `json:"free,omitempty"`
	Status  Refused           `json:"status,omitempty" refuse:"is written by the agent"`
}

func decoder() Decoder {
	return Decoder{Scalars: map[reflect.Type]ScalarType{reflect.TypeFor[time.Duration](): {
		Must: "must be a duration", Parse: func(text string) (any, error) { return time.ParseDuration(text) },
	}}}
}

func TestDecode(t *testing.T) {
	text := `
text: &a "yes"
on: true
count: 0x10
port: 8080
map: {k: *a, "1": x}
list:
- name: nn
  tags: [a, b]
pointer: {name: p}
every: 1m
free: {a: [1]}
`
	v, err := ReadOne([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	var got sample
	if err := decoder().Decode(v, &got).Err(); err != nil {
		t.Fatal(err)
	}
	want := sample{Text: "yes", On: true, Count: 16, Port: "8080", Map: map[string]string{"k": "yes", "1": "x"},
		List: []inner{{"nn", []string{"a", "b"}}}, Pointer: &inner{Name: "p"}, Every: time.Minute}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestDecode_problems(t *testing.T) {
	tests := []struct {
		name, text string
		secret     bool
		want       string
	}{
		{"required", "on: true\n", false, "line 1: text: is missing"},
		{"null is not given", "text:\n", false, "line 1: text: is missing"},
		{"unknown", "text: a\ntxt: b\n", false, "line 2: txt: unknown key, did you mean text? valid keys are text, on, count, port, map, list, pointer, every"},
		{"unknown in a Secret", "text: a\nhunter2: b\n", true, "line 2: unknown key; valid keys are text, on, count, port, map, list, pointer, every"},
		{"refused", "text: a\nstatus: {}\n", false, "line 2: status: is written by the agent"},
		{"repeated", "text: a\ntext: b\n", false, "line 2: text: is duplicated, first in line 1"},
		{"repeated in a Secret", "text: a\nhunter2: a\nhunter2: b\n", true, "line 2: unknown key; valid keys are text, on, count, port, map, list, pointer, every\nline 3: a key is duplicated, first in line 2"},
		{"in flow, with a column", "text: a\npointer: {nam: x, name: z}\n", false, "line 2, column 11: pointer.nam: unknown key, did you mean name? valid keys are name, tags"},
		{"JSON", `{"text":"a","list":[{"name":1}]}`, false, `line 1, column 29: list[0].name: must be a string, write name: "1"`},
		{"a number", "text: 1.10\n", false, `line 1: text: must be a string, write text: "1.10"`},
		{"a number in a Secret", "text: 1.10\n", true, "line 1: text: must be a string, put it in double quotes"},
		{"a long number", "text: 12345678\n", false, "line 1: text: must be a string, put the value of text in double quotes"},
		{"a truth value of YAML 1.1", "text: off\n", false, `line 1: text: must be a string, write text: "false", or text: "off" if it is text`},
		{"a word for a truth value", "text: a\non: yes\n", false, "line 2: on: must be true or false"},
		{"no number", "text: a\ncount: 1.5\n", false, "line 2: count: must be a whole number"},
		{"a list", "text: [a]\n", false, "line 1: text: must be a string, as in \"a,b\""},
		{"no list", "text: a\nlist: a\n", false, "line 2: list: must be a list"},
		{"no mapping", "text: a\npointer: a\n", false, "line 2: pointer: must be a mapping of keys to values; valid keys are name, tags"},
		{"an item", "text: a\nlist: [{name: a, tags: [1]}]\n", false, "line 2, column 25: list[0].tags[0]: must be a string, put it in double quotes"},
		{"a null in a map", "text: a\nmap:\n  k:\n", false, `line 3: map.k: must be a string, write k: ""`},
		{"a key of a map that is no string", "text: a\nmap: {1: x}\n", false, "line 2, column 7: map: a key must be a string; put it in quotes"},
		{"a key of a Secret that is a text", "text: a\nmap: {my pass phrase: 1}\n", true, "line 2, column 23: map: must be a string, put it in double quotes"},
		{"merge", "text: a\n<<: {on: true}\n", false, "line 2: merge keys (<<) are not supported here; write the keys out"},
		{"a scalar of its own type", "text: a\nevery: 5\n", false, "line 2: every: must be a duration"},
		{"all at once, in order", "txt: 1\ntext: 1\non: 1\n", false, "line 1: txt: unknown key, did you mean text? valid keys are text, on, count, port, map, list, pointer, every\n" +
			`line 2: text: must be a string, write text: "1"` + "\nline 3: on: must be true or false"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			v, err := ReadOne([]byte(tt.text))
			if err != nil {
				t.Fatal(err)
			}
			d := decoder()
			d.Secret = tt.secret
			var into sample
			if err := d.Decode(v, &into).Err(); err == nil || err.Error() != tt.want {
				t.Errorf("got  %v\nwant %s", err, tt.want)
			}
		})
	}
}

func TestProblems_areBounded(t *testing.T) {
	v, err := ReadOne([]byte("text: a\nmap: {1: x}\nlist: [" + strings.Repeat("{},", 250) + "]\n"))
	if err != nil {
		t.Fatal(err)
	}
	var into sample
	got := decoder().Decode(v, &into).Err()
	if got == nil || !strings.HasSuffix(got.Error(), "\nand 151 more errors") || strings.Count(got.Error(), "\n") != 100 {
		t.Errorf("got %v", got)
	}
	if !errors.Is(got, Missing) || errors.Is(got, Syntax) {
		t.Errorf("codes of %v", got)
	}
}

func TestLocate(t *testing.T) {
	v, err := ReadOne([]byte("text: 1\nlist:\n- name: a\n- name: b\n  tags: [x]\nmap:\n  k.l: x\n"))
	if err != nil {
		t.Fatal(err)
	}
	var into sample
	read := decoder().Decode(v, &into)
	var problems Problems
	problems.Add(Path{"text"}, "is empty")
	problems.Add(Path{"list"}.Item(1).Key("name"), "is bad")
	problems.Add(Path{"list"}.Item(1).Key("tags").Item(0), "is worse")
	problems.Add(Path{"list"}.Item(1).Key("gone"), "is not there")
	problems.Add(Path{"map", "k.l"}, "has a dot")
	want := `line 1: text: must be a string, write text: "1"
line 4: list[1].name: is bad
line 4: list[1].gone: is not there
line 5, column 10: list[1].tags[0]: is worse
line 7: map.k.l: has a dot`
	if got := v.Locate(read, problems).Err(); got.Error() != want {
		t.Errorf("got\n%v\nwant\n%s", got, want)
	}
}

func TestMerged(t *testing.T) {
	tests := []struct{ name, text, want, wantErr string }{
		{"own key wins", "base: &b {x: 1, y: 2}\na: {<<: *b, y: 3}\n", "map[a:map[x:1 y:3] base:map[x:1 y:2]]", ""},
		{"the first of several", "b: {<<: [{x: 1}, {x: 2, z: 3}]}\n", "map[b:map[x:1 z:3]]", ""},
		{"no mapping", "b: {<<: 1}\n", "", "line 1, column 5: b: the value of the merge key << must be a mapping or a list of mappings"},
		{"repeated", "b: 1\nb: 2\n", "", "line 2: b: is duplicated, first in line 1"},
		{"a tag", "b: !!set {x}\n", "", "line 1: b: has an unknown tag; remove the YAML tag, which begins with !"},
		{"a tag of a scalar", "b: !mine x\n", "", "line 1: b: is not a valid value of its tag; put a value that begins with ! in quotes"},
		{"keys that are no strings", "1: a\ntrue: b\n", "map[1:a true:b]", ""},
		{"scalars", "[1, 1.5, true, null, 2026-01-01, 99999999999999999999, .inf]\n", "[1 1.5 true <nil> 2026-01-01 1e+20 .inf]", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			v, err := ReadOne([]byte(tt.text))
			if err != nil {
				t.Fatal(err)
			}
			merged, problems := v.Merged()
			if err := problems.Err(); tt.wantErr != "" || err != nil {
				if err == nil || err.Error() != tt.wantErr {
					t.Errorf("error %v, want %s", err, tt.wantErr)
				}
				return
			}
			if got := fmt.Sprint(merged.Plain()); got != tt.want {
				t.Errorf("got %s, want %s", got, tt.want)
			}
		})
	}
}

// TestValue_manyKeys checks that the time grows linearly with the number of invalid
// keys. If each key were compared with all others, this test would take minutes.
func TestValue_manyKeys(t *testing.T) {
	const keys = 200_000
	began := time.Now()
	v, all := &Value{Kind: Mapping, Tag: "!!map"}, &Value{Kind: Mapping, Tag: "!!map"}
	var validated Problems
	for i := range keys {
		key := &Value{Tag: "!!str", Text: strconv.Itoa(i), Line: i + 1}
		all.Entries = append(all.Entries, Entry{key, key})
		validated.Add(Path{key.Text}, "is wrong")
	}
	v.Entries = []Entry{{&Value{Tag: "!!merge", Text: "<<"}, all}}
	merged, problems := v.Merged()
	if len(merged.Entries) != keys || problems != nil {
		t.Fatalf("%d keys, %v", len(merged.Entries), problems.Err())
	}
	if at := merged.Locate(nil, validated)[keys-1].Line; at != keys {
		t.Errorf("the last is in line %d", at)
	}
	if took := time.Since(began); took > 30*time.Second {
		t.Errorf("took %s", took)
	}
}
