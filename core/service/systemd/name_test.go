package systemd

import (
	"strings"
	"testing"
)

func TestValidUnit_isNoOptionPatternOrPath(t *testing.T) {
	for valid, names := range map[bool][]string{
		true:  {`a-b@C:1\x2d_.service`, strings.Repeat("a", 255)},
		false: {"", "-H", "ssh*", "ss?", "[s]sh", "../a", "a b", "a\n", "a;b", "$a", strings.Repeat("a", 256)},
	} {
		for _, name := range names {
			if err := ValidUnit(name); (err == nil) != valid {
				t.Errorf("%q: got %v", name, err)
			}
		}
	}
}

func TestFullName(t *testing.T) {
	for name, want := range map[string]string{"ssh": "ssh.service", "ssh.socket": "ssh.socket", "a.b": "a.b.service", "a.b.service": "a.b.service"} {
		if got := FullName(name); got != want {
			t.Errorf("%s: got %s", name, got)
		}
	}
}
