package structured

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	gotoml "github.com/pelletier/go-toml/v2"
	"gopkg.in/yaml.v3"
)

const containerd = `# Written by hand.

version = 2 # the format

[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "pause#1" # pinned
  args = [
    "a", # first
    "b",
  ]
  cni.bin_dir = "/opt/cni"
  inline = { a = 1 }

# The end.
[debug]
`

const kubelet = `kind: KubeletConfiguration # of the kubelet
clusterDNS:
- 10.96.0.10
authentication:
  # Nobody may.
  anonymous:
    enabled: false
evictionHard: {memory.available: 100Mi}
logging:
script: |
  # not a comment
  two
# The end.
`

const daemon = `{
    "debug": true,
    "log-opts": {"max-size": "10m"},
    "runtimes": {}
}`

// change sets a key, or removes it if value is empty.
func change(format Format, text, key, value string) (string, error) {
	parsedKey, err := ParseKey(key)
	if err != nil {
		return "", err
	}

	if value == "" {
		edited, err := format.Remove([]byte(text), parsedKey)
		return string(edited), err
	}

	parsedValue, err := ParseValue(value)
	if err != nil {
		return "", err
	}

	edited, err := format.Set([]byte(text), parsedKey, parsedValue)

	return string(edited), err
}

func TestEdit(t *testing.T) {
	const cri = `plugins."io.containerd.grpc.v1.cri".`

	texts := map[Format]string{TOML: containerd, YAML: kubelet, JSON: daemon}

	tests := []struct {
		format     Format
		key, value string
		old, new   string // the only difference
	}{
		{TOML, "version", "2", "", ""},
		{TOML, "version", "3", "= 2 #", "= 3 #"},
		{TOML, "root", "/data", "format\n", "format\nroot = \"/data\"\n"},
		{TOML, cri + "sandbox_image", "pause", `"pause#1"`, `"pause"`},
		{TOML, cri + "args", "[c, 1.0]", "[\n    \"a\", # first\n    \"b\",\n  ]", `["c", 1.0]`},
		{TOML, cri + "cni.max", "1", "cni\"\n", "cni\"\n  cni.max = 1\n"},
		{TOML, cri + "inline.b", "true", "{ a = 1 }", "{a = 1, b = true}"},
		{TOML, cri + "new", "1", "}\n", "}\n  new = 1\n"},
		{TOML, "debug.level", "info", "[debug]\n", "[debug]\nlevel = \"info\"\n"},
		{TOML, cri + "registry.path", "/c", "[debug]\n", "[debug]\n\n[" + cri + "registry]\npath = \"/c\"\n"},
		{TOML, "version", "", "version = 2 # the format\n", ""},
		{TOML, "no.such.key", "", "", ""},

		{YAML, "kind", "Other", "KubeletConfiguration", "Other"},
		{YAML, "clusterDNS", "[10.0.0.1]", "\n- 10.96.0.10", ` ["10.0.0.1"]`},
		{YAML, "maxPods", "250", "  two\n", "  two\nmaxPods: 250\n"},
		{YAML, "mode", `"yes"`, "  two\n", "  two\nmode: \"yes\"\n"},
		{YAML, "authentication.x509.file", "/ca", "false\n", "false\n  x509:\n    file: /ca\n"},
		{YAML, `evictionHard."nodefs.available"`, "5%", "{memory.available: 100Mi}", `{"memory.available": "100Mi", "nodefs.available": "5%"}`},
		{YAML, "logging.verbosity", "2", "logging:\n", "logging:\n  verbosity: 2\n"},
		{YAML, "script", "", "script: |\n  # not a comment\n  two\n", ""},
		{YAML, "authentication.anonymous.enabled", "", "authentication:\n  # Nobody may.\n  anonymous:\n    enabled: false\n", "  # Nobody may.\n"},

		{JSON, "debug", "false", "true", "false"},
		{JSON, "mtu", "1400", "{}\n", "{},\n    \"mtu\": 1400\n"},
		{JSON, "log-opts.max-file", `"3"`, `"10m"`, `"10m", "max-file": "3"`},
		{JSON, "runtimes.crun.path", "/crun", "{}", `{"crun": {"path": "/crun"}}`},
		{JSON, "debug", "", "\"debug\": true,\n    ", ""},
		{JSON, "log-opts.max-size", "", ",\n    \"log-opts\": {\"max-size\": \"10m\"}", ""},
	}

	for _, tt := range tests {
		for _, ending := range []string{"\n", "\r\n"} {
			text := strings.ReplaceAll(texts[tt.format], "\n", ending)
			want := strings.ReplaceAll(strings.Replace(texts[tt.format], tt.old, tt.new, 1), "\n", ending)

			if got, err := change(tt.format, text, tt.key, tt.value); err != nil || got != want {
				t.Errorf("%s: %s = %s: got %v\n%s\nwant\n%s", tt.format, tt.key, tt.value, err, got, want)
			}
		}
	}
}

func TestRemove_takesANewKeyBack(t *testing.T) {
	for format, text := range map[Format]string{TOML: containerd, YAML: kubelet, JSON: daemon} {
		for _, key := range []string{"a", "a.b", `a."b.c".d`} {
			with, err := change(format, text, key, "1")
			if err != nil {
				t.Fatal(err)
			}

			if without, err := change(format, with, key, ""); err != nil || without != text {
				t.Errorf("%s: %s: got %v\n%s", format, key, err, without)
			}
		}
	}
}

func TestEdit_refuses(t *testing.T) {
	tests := []struct {
		format           Format
		text, key, value string
		want             string
	}{
		{TOML, "a = 1\nb =\n", "a", "2", "not valid TOML: line 2"},
		{TOML, "a = 1\n", "a.b", "2", "a is not a table"},
		{TOML, "[a]\nb = 1\n", "a", "2", "a is a table"},
		{TOML, "[a]\nb = 1\n", "a", "", "a is a table"},
		{TOML, "[[a]]\nb = 1\n", "a.b", "2", "a is not a table"},
		{YAML, "a: 1\n---\nb: 2\n", "a", "2", "more than one document"},
		{YAML, "a: 1\na: 2\n", "a", "3", "already defined"},
		{YAML, "- a\n", "a", "2", "not a mapping"},
		{YAML, "a: &shared\n  b: 1\nc: *shared\n", "a.b", "2", "does not allow editing"},
		{YAML, "a: {\n  b: 1 # why\n  }\n", "a.b", "2", "does not allow editing"},
		{JSON, "{\n// comment\n}", "a", "2", "not valid JSON: line 2"},
		{JSON, `{"a": 1, "a": 2}`, "a", "3", "does not allow editing"},
		{JSON, "[]", "a", "2", "not an object"},
		{JSON, "{}", "a..b", "2", "is not a key"},
		{JSON, "{}", "a", "{b: 1}", "is a table"},
		{JSON, "{}", "a", "null", "not valid in all formats"},
		{JSON, "{}", "a", "b #c", "has a comment"},
	}

	for _, tt := range tests {
		if got, err := change(tt.format, tt.text, tt.key, tt.value); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: %s = %s in %q: got %q, %v; want %q", tt.format, tt.key, tt.value, tt.text, got, err, tt.want)
		}
	}
}

// leaves lists all values that are not tables, as a library reads them.
func leaves(t *testing.T, format Format, text string) map[string]string {
	t.Helper()

	parsers := map[Format]func([]byte, any) error{TOML: gotoml.Unmarshal, YAML: yaml.Unmarshal, JSON: json.Unmarshal}

	var content any
	if err := parsers[format]([]byte(text), &content); err != nil && strings.TrimSpace(text) != "" {
		t.Skipf("%v", err) // such as a number that only fits a json.Number
	}

	found := map[string]string{}

	var walk func(key Key, value any)
	walk = func(key Key, value any) {
		table, isTable := value.(Table)
		if !isTable && value != nil {
			found[key.String()] = Literal(value)
		}

		for name, item := range table {
			walk(append(key[:len(key):len(key)], name), item)
		}
	}

	walk(nil, normalize(content))

	return found
}

// FuzzEdit checks that an edit is refused, or changes the declared key and nothing else.
func FuzzEdit(f *testing.F) {
	for _, text := range []string{containerd, kubelet, daemon, ""} {
		for _, key := range []string{"version", "debug.a", "authentication.anonymous.enabled", "log-opts.max-size"} {
			f.Add(text, key, `[a, "b\n", 1.5]`)
			f.Add(text, key, "")
		}
	}

	f.Fuzz(func(t *testing.T, text, key, value string) {
		for _, format := range []Format{TOML, YAML, JSON} {
			edited, err := change(format, text, key, value)
			if err != nil {
				continue
			}

			if again, err := change(format, edited, key, value); err != nil || again != edited {
				t.Fatalf("%s: a second edit of %q gives %q, %v", format, edited, again, err)
			}

			parsedKey, _ := ParseKey(key)
			before := leaves(t, format, text)
			after := leaves(t, format, edited)

			if _, isSet := after[parsedKey.String()]; isSet != (value != "") {
				t.Fatalf("%s: got %q", format, edited)
			}

			delete(before, parsedKey.String())
			delete(after, parsedKey.String())

			if fmt.Sprint(before) != fmt.Sprint(after) {
				t.Fatalf("%s: %q became %q", format, text, edited)
			}
		}
	})
}

func TestParseValue_quotesNothing(t *testing.T) {
	for _, value := range []string{"*hunter2", "!!int hunter2", "hunter2 #a", "{a: hunter2}"} {
		if _, err := ParseValue(value); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v", value, err)
		}
	}
}

func TestParse_quotesNothing(t *testing.T) {
	for _, tt := range []struct {
		format Format
		text   string
		want   string
	}{
		{YAML, "a: *hunter2", "invalid syntax"},
		{YAML, "a: !!int hunter2", "invalid syntax"},
		{YAML, "a: &hunter2 [*hunter2]", "invalid syntax"},
		{YAML, "a: {{hunter2: b}}", "invalid syntax"},
		{YAML, "a: b\nc: @hunter2", "line 2: invalid syntax"},
		{YAML, "hunter2: a\nhunter2: b", "line 2: a key is already defined"},
		{TOML, "hunter2 = 1\nhunter2 = 2", "a key or table is already defined"},
		{TOML, "\npin = 12345678901234567890123", "line 2: invalid syntax"},
		{JSON, "{\n\"a\": hunter2}", "line 2: invalid syntax"},
	} {
		want := "the content is not valid " + strings.ToUpper(string(tt.format)) + ": " + tt.want

		if _, err := tt.format.Parse([]byte(tt.text)); fmt.Sprint(err) != want {
			t.Errorf("%q: got %v, want %s", tt.text, err, want)
		}
	}
}
