package freebsd

import (
	"errors"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
)

func TestCheckSandbox_refusesAUserNamespace(t *testing.T) {
	if err := checkSandbox(driver.Sandbox{UserNamespace: true}); !errors.Is(err, driver.ErrUnsupported) {
		t.Errorf("got %v", err)
	}
}
