package packages

import (
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
)

// Most codes from 100 on are informational. But 104 means that there is no such package, and
// 105 that a signal stopped zypper.
func TestZypper_exitCodes(t *testing.T) {
	for code, ok := range map[int]bool{0: true, 4: false, 8: false, 100: true, 101: true, 102: true, 103: true, 104: false, 105: false, 106: true, 107: true} {
		run := responses{"zypper": func([]string) (string, error) {
			if code == 0 {
				return "", nil
			}
			return "", &command.ExitError{Code: code}
		}}
		err := zypper{}.Do(t.Context(), contract.Call(t, t.TempDir(), run, nil), Change{Action: Install, Items: []Item{{Name: "curl", Version: "8-1"}}})
		if (err == nil) != ok {
			t.Errorf("exit code %d gives the error %v", code, err)
		}
	}
}
