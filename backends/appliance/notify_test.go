package appliance

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/appliance/notify"
)

func TestNotify_sendsDetailsOnlyIfAsked(t *testing.T) {
	t.Setenv("MONIT_DESCRIPTION", "hunter2")

	for _, details := range []bool{false, true} {
		got := new(notifySettings).message(notify.Settings{Details: details})
		if strings.Contains(got.Text, "hunter2") != details {
			t.Errorf("details: %t; got %q", details, got.Text)
		}
	}
}
