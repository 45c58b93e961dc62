package monit

import "testing"

func TestRedact(t *testing.T) {
	for text, want := range map[string]string{
		"allow a:hunter2\nPASSWORD hunter2":                     "allow a:(withheld)\nPASSWORD (withheld)",
		"set mmonit https://a:hunter2@host":                     "set mmonit (withheld)",
		`start program = "/opt/keel hunter2"`:                   `start program = "(withheld)"`,
		`exec "/usr/bin/keel a" exec "/usr/bin/keel-b hunter2"`: `exec "/usr/bin/keel a" exec "(withheld)"`,
		`check program db with path "/opt/ping hunter2"`:        `check program db with path "(withheld)"`,
	} {
		if got := Redact(text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
