package appliance

import (
	"strings"
	"testing"
)

func TestWithholdKey_hidesOptionsThatMayBeSecret(t *testing.T) {
	for options, secret := range map[string]bool{
		`from="hunter2"`:                        false,
		`command="/bin/hunter2"`:                false,
		`command="/bin/backup hunter2"`:         true,
		`COMMAND="hunter2"`:                     true,
		`no-X11-forwarding,command="hunter2"`:   true,
		`from="a,b",command="/bin/a;hunter2"`:   true,
		`command="echo \"a\" hunter2"`:          true,
		`restrict,Environment="A=hunter2"`:      true,
		`command="a b",environment="A=hunter2"`: true,
	} {
		line := options + " ssh-ed25519 AAAA"
		for _, got := range []string{WithholdKey(line), sshKey().display(line), sshKey().normalize(line)} {
			if strings.Contains(got, "hunter2") == secret || KeyIsWithheld(got) != secret || WithholdKey(got) != got {
				t.Errorf("%s: got %s", options, got)
			}
		}

		if other := strings.ReplaceAll(line, "hunter2", "hunter3"); sshKey().normalize(other) == sshKey().normalize(line) {
			t.Errorf("%s: a changed option is not drift", options)
		}
	}
}
