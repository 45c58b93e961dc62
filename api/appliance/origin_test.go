package appliance

import (
	"strings"
	"testing"
)

func TestCheckMariaDBOrigin_admitsNoMoreThanIsDeclared(t *testing.T) {
	for origin, want := range map[string]string{
		"10.0.0.0/8":    "",
		"2001:db8::/32": "",
		"0.0.0.0/0":     "every host",
		"::/0":          "every host",
		"10.0.0.0/12":   "multiple of 8",
		"2001:db8::/40": "multiple of 16",
		"2001:db8::/64": "does not begin with",
		"2001:db8::%":   "without ::",
	} {
		if got := checkMariaDBOrigin(origin); (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", origin, got, want)
		}
	}
}
