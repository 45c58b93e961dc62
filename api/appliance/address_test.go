package appliance

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/api/document"
)

func TestAddressProblems_quoteNoCredentials(t *testing.T) {
	for text, shown := range map[string]bool{"hunter2!": true, "a:hunter2@host": false, "https://host/hunter2": false} {
		value, err := document.ReadOne([]byte(text))
		if err != nil {
			t.Fatal(err)
		}

		for _, k := range []kind{domain(), address()} {
			got := k.check(value)
			if got == "" || strings.Contains(got, "hunter2") != shown {
				t.Errorf("%s: got %q", text, got)
			}
		}
	}
}

func TestHTTPSURL_hasNoCredentials(t *testing.T) {
	k := httpsURL(`https://.*`, "is invalid")

	for text, valid := range map[string]bool{"https://host/": true, "https://a:hunter2@host/": false, "https:///a": false} {
		value, err := document.ReadOne([]byte(text))
		if err != nil || (k.check(value) == "") != valid {
			t.Errorf("%s: want valid to be %t (%v)", text, valid, err)
		}
	}
}
