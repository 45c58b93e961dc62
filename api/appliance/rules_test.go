package appliance

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// examples returns the documents in testdata/rules.txt with their problems.
func examples(t testing.TB) map[string][]string {
	t.Helper()
	data, err := os.ReadFile("testdata/rules.txt")
	if err != nil {
		t.Fatal(err)
	}
	all := map[string][]string{}
	for line := range strings.SplitSeq(strings.ReplaceAll(string(data), "\n\t", "\t"), "\n") {
		if text, problems, _ := strings.Cut(line, "\t"); strings.HasPrefix(text, "{") {
			all["{version: 1, "+text[1:]] = strings.FieldsFunc(strings.ReplaceAll(problems, "~ ", ""), func(r rune) bool { return r == '\t' })
		}
	}
	return all
}

func TestRules(t *testing.T) {
	position := regexp.MustCompile("(?m)^line 1, column [0-9]+: ")
	for text, want := range examples(t) {
		spec, err := parse([]byte(text))
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		got := []string{}
		if err := spec.Validate().Err(); err != nil {
			got = strings.Split(position.ReplaceAllString(err.Error(), ""), "\n")
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", text, diff)
		}
	}
}

func TestRules_refuseWhatCouldInjectOrExpose(t *testing.T) {
	const tunnel = "network: {overlay: {wireguard: {address: 'fd00::1/64', "

	for _, tt := range []struct {
		format  string
		valid   string
		invalid []string
	}{
		{"preseed: {%q: a}", "A_1", []string{"A;id", "A=b", "A B", "A\n", "$A"}},
		{"app: {options: {%q: a}}", "a", []string{"a;id", "a\nb"}},
		{"users: {%q: {shell: /bin/sh}}", "ops", []string{"-o", "a:b", "a/b", "..", "a\n"}},
		{"users: {ops: {groups: [adm, %q]}}", "ops", []string{"a,sudo", "-a"}},
		{"users: {ops: {shell: %q}}", "/bin/sh", []string{"sh", "/bin/../sh", "/a:b", "/a\nb"}},
		{"users: {ops: {authorized_keys: [%q]}}", "ssh-rsa A a", []string{
			"ssh-rsa A a\nssh-rsa B", "ssh-rsa A a\rb", "from=\"a\nb\" ssh-rsa A", `from="a\" ssh-rsa A`,
		}},
		{"locale: {timezone: %q}", "Etc/UTC", []string{"../shadow", "Etc/../../shadow", "/etc/shadow"}},
		{"locale: {lang: %q}", "C", []string{"$(id)", `C"`, "C\nA"}},
		{"appliance: {name: %q}, installation: {mode: simple}", "web", []string{"../a", "a/b"}},
		{"secrets: {db_password: %s}", "{file: /a}", []string{"a", "{generate: false}", "{file: /a, generate: true}"}},
		{"monitor: {notify: {webhook: {url: %q}}}", "https://a/b", []string{"http://a/b", "https://u:p@a/b"}},
		{"cloud: {api_key: skip, endpoint: %q}", "https://a", []string{"http://a", "https://u@a"}},
		{tunnel + "interface: %q}}}", "wg1", []string{"../a", `a"`, "wg*"}},
		{tunnel + "private_key: {file: %q}}}}", "/a", []string{"a", "/a;id", "/a b"}},
		{tunnel + "peers: [{public_key: " + key + ", allowed_ips: [10.1.0.0/16, %q]}]}}}", "172.16.0.0/12", []string{
			"0.0.0.0/0", "10.0.0.0/7", "172.0.0.0/16", "192.169.0.0/16", "100.0.0.0/16", "fe80::/64",
		}},
	} {
		for _, value := range append(tt.invalid, tt.valid) {
			text := fmt.Sprintf("{version: 1, "+tt.format+"}", value)

			spec, err := parse([]byte(text))
			if err != nil {
				t.Fatal(err)
			}

			if err := spec.Validate().Err(); (err == nil) != (value == tt.valid) {
				t.Errorf("%s: got %v", text, err)
			}
		}
	}
}
