package acme

import (
	"strings"
	"testing"

	"github.com/mholt/acmez/v3/acme"
)

func TestHTTPSolver_distrustsTheCA(t *testing.T) {
	for _, tc := range []struct {
		token string
		host  string
		valid bool
	}{
		{"aZ0_-", "example.com", true},
		{"aZ0_-", "other.example.com", false},
		{"", "example.com", false},
		{"../a", "example.com", false},
		{"..", "example.com", false},
		{"a/b", "example.com", false},
		{"a;", "example.com", false},
		{"$a", "example.com", false},
		{"a { root /; } location b", "example.com", false},
		{"a\n", "example.com", false},
		{strings.Repeat("a", 129), "example.com", false},
	} {
		s := httpSolver{certificate: &certificate{}}
		s.Hosts = []string{"example.com"}

		err := s.Present(t.Context(), acme.Challenge{Token: tc.token, Identifier: acme.Identifier{Value: tc.host}})
		if (err == nil) != tc.valid || (len(s.pending) > 0) != tc.valid {
			t.Errorf("%q for %s: %v, with %d pending", tc.token, tc.host, err, len(s.pending))
		}
	}
}
